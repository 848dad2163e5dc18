package backup

import "braid/router"

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ router.PatientExport = (*export)(nil)
	_ router.ExactExport   = (*export)(nil)
)
