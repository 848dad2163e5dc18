package order

// ForgetSelfOrdered drops the retained items when a single-group cluster is converted (V3). No seal will cover
// them, and a replica that got one from pd would apply it without advancing its own machine.
func (c *Core) ForgetSelfOrdered() {
	for _, g := range c.regions {
		c.forget(g, g.newest)
	}
}
