package standing

import "time"

// CrashWindow is within how long of the previous one a crash counts as repeated. It is twice the longest pause that
// Kubernetes makes before it restarts a container.
const CrashWindow = 10 * time.Minute

// History is what a member's data directory remembers of its earlier runs. The zero value means clean ones.
type History struct {
	// Running is set from a start until a planned stop.
	Running bool `json:"running,omitempty"`
	// Crashes counts the runs in a row that ended otherwise, each within CrashWindow of the previous one. The latest was
	// noticed at LastCrash, in Unix seconds.
	Crashes   int   `json:"crashes,omitempty"`
	LastCrash int64 `json:"lastCrash,omitempty"`
	// Index is the last that Status showed in the previous run, or zero if that crashed.
	Index uint64 `json:"index,omitempty"`
}

// Start returns the history of a run that begins now.
func (h History) Start(now time.Time) History {
	if !h.Running {
		h.Running = true
		return h
	}
	if _, recent := h.sinceCrash(now); !recent {
		h.Crashes = 0
	}
	h.Crashes++
	h.LastCrash, h.Index = now.Unix(), 0
	return h
}

// Stop returns the history after a planned stop.
func (h History) Stop(index uint64) History {
	h.Running, h.Index = false, index
	return h
}

// sinceCrash does not count a crash in the future as recent, because the clock has then been set back.
func (h History) sinceCrash(now time.Time) (age time.Duration, recent bool) {
	age = now.Sub(time.Unix(h.LastCrash, 0))
	return age, h.Crashes > 0 && age >= 0 && age < CrashWindow
}
