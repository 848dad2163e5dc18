package leasesvc

import "container/heap"

// queue orders leases by when they are due, and then by id, so that the order does not depend on other leases that have
// come and gone.
type queue = indexedHeap[*lease]

func (l *lease) Before(o *lease) bool { return l.due < o.due || l.due == o.due && l.id < o.id }
func (l *lease) HeapIndex() *int      { return &l.index }

// homeQueue orders the homes whose queues are not empty by their first leases.
type homeQueue = indexedHeap[*home]

func (h *home) Before(o *home) bool { return h.queue[0].Before(o.queue[0]) }
func (h *home) HeapIndex() *int     { return &h.index }

// indexedHeap is a heap whose items know their index in it, which is -1 outside.
type indexedHeap[T interface {
	Before(T) bool
	HeapIndex() *int
}] []T

func (q indexedHeap[T]) Len() int           { return len(q) }
func (q indexedHeap[T]) Less(i, j int) bool { return q[i].Before(q[j]) }
func (q indexedHeap[T]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	*q[i].HeapIndex(), *q[j].HeapIndex() = i, j
}

// Push implements heap.Interface.
func (q *indexedHeap[T]) Push(x any) {
	item := x.(T)
	*item.HeapIndex() = len(*q)
	*q = append(*q, item)
}

// Pop implements heap.Interface.
func (q *indexedHeap[T]) Pop() any {
	last := len(*q) - 1
	item := (*q)[last]
	clear((*q)[last:])
	*q = (*q)[:last]
	*item.HeapIndex() = -1
	return item
}

// set adds an item, or moves it to its new place.
func (q *indexedHeap[T]) set(item T) {
	if i := *item.HeapIndex(); i < 0 {
		heap.Push(q, item)
	} else {
		heap.Fix(q, i)
	}
}

// remove never compares the item, because heap.Remove moves it to the end first. So a home's queue may be empty already.
func (q *indexedHeap[T]) remove(item T) {
	if i := *item.HeapIndex(); i >= 0 {
		heap.Remove(q, i)
	}
}
