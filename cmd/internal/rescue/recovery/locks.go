package recovery

// LockWarning belongs in every report of lost keys. A holder watches its lease, not its key, and the lease may survive.
const LockWarning = "Restart every client that holds a lock or leads an election. Its key may be lost while its lease lives on, so that another client gets the lock too."
