package datadir

import "slices"

// Lineage says what an offline recovery has replaced (N9). It is empty in a cluster that was founded, restored or imported.
type Lineage struct {
	// Ancestors are the Terms of the earlier generations, oldest first.
	Ancestors []string `json:"ancestors,omitempty"`
	// FormerURLs are the peer URLs of the last ancestor's members.
	FormerURLs []string `json:"formerURLs,omitempty"`
}

// ancestorsMax keeps a status within a few kilobytes. An ancestor that is dropped counts as an unrelated generation.
const ancestorsMax = 32

// Descendant returns the lineage of a generation that replaces that of id, whose members had the given peer URLs.
func (id *Identity) Descendant(peerURLs []string) Lineage {
	ancestors := append(slices.Clone(id.Lineage.Ancestors), id.Terms)
	return Lineage{Ancestors: ancestors[max(0, len(ancestors)-ancestorsMax):], FormerURLs: peerURLs}
}
