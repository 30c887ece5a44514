package gate

// LeaveOpen replaces [Gate.Start] for a worker that hears no notifications, and so always polls.
func (g *Gate) LeaveOpen() { g.state.Store(int32(Open)) }
