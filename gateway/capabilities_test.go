package gateway

import (
	"braid/leasesvc"
	"braid/router"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ leaseKeySearcher     = (*router.Router)(nil)
	_ leaseLocator         = (*leasesvc.Service)(nil)
	_ leaseStats           = (*leasesvc.Service)(nil)
	_ router.PatientExport = exportedFile{}
	_ router.ExactExport   = exportedFile{}
)
