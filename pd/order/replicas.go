package order

// RegionReplicas returns the cluster's number of replicas per region, or 0 if it has not stored one. d may be nil.
func (d *Directory) RegionReplicas() int {
	if d == nil || d.Cluster == nil {
		return 0
	}
	return d.Cluster.Replicas
}
