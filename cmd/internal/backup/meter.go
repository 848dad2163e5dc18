package backup

import "braid/mvcc"

// progressBytes is about how much data passes between two reports.
const progressBytes = 1 << 20

// meter counts keys, and reports progress at the first key and then after each progressBytes.
type meter struct {
	report      func(done, total int64) // optional
	done, total int64
	bytes, next int64
}

func (m *meter) count(v *mvcc.Version) {
	m.done++
	if m.report != nil && m.bytes >= m.next {
		m.report(m.done, m.total)
		m.next = m.bytes + progressBytes
	}
	m.bytes += v.LogicalSize()
}
