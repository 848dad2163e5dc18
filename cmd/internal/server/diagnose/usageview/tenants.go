package usageview

import (
	"strconv"

	"google.golang.org/grpc/status"

	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/limit/limitpb"
)

// AddTenants gives each row that has a quota or a rate its use of them. It takes the result of Limits.List.
func (v *View) AddTenants(list *limitpb.ListResponse, err error) {
	if err != nil {
		v.Warnings = append(v.Warnings, "the limits are not shown: "+doctor.Printable(status.Convert(err).Message()))
	}
	byPrefix := map[string]*limitpb.Tenant{}
	for _, t := range list.GetTenants() {
		if prefix, err := strconv.Unquote(`"` + t.Prefix + `"`); err == nil {
			byPrefix[doctor.Printable(prefix)] = t
		}
	}
	v.Total.Tenant = byPrefix[v.Total.Prefix]
	for i := range v.Children {
		v.Children[i].Tenant = byPrefix[v.Children[i].Prefix]
	}
}

// TenantLines describes the rows that have limits. The lines go to standard error, because scripts read the table.
func (v *View) TenantLines() (text string) {
	for i, r := range append([]row{v.Total}, v.Children...) {
		if r.Tenant != nil && (i == 0 || r.Prefix != v.Total.Prefix) { // at depth 0, the only child is the prefix
			text += "tenant " + r.Tenant.Describe() + "\n"
		}
	}
	return text
}
