package regionpb

// Silent says whether the entry has nothing to order.
func (e *Entry) Silent() bool {
	return len(e.Commands) == 0 && len(e.Prepares) == 0 && e.Split == nil && e.Import == nil
}
