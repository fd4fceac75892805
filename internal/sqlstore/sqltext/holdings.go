package sqltext

import "cmp"

// hold is a set of the ways in which a transaction has used a table.
type hold uint8

const (
	inserted hold = 1 << iota // without reading
	changed
	locked
)

// Holdings are the tables that an open transaction has written or locked. The zero value is empty.
type Holdings struct {
	// Function is the first Usage.Function, for which the transaction counts as holding all tables.
	Function string

	byTable    map[string]hold
	anywhere   hold // on some table
	everywhere hold
}

// Add records a statement of the transaction.
func (h *Holdings) Add(u Usage) {
	var way hold
	switch {
	case u.MayWrite() && u.Reads:
		way = changed
	case u.MayWrite():
		way = inserted
	case u.Locks:
		way = locked
	default:
		return
	}
	h.Function = cmp.Or(h.Function, u.Function)
	h.anywhere |= way
	if u.opaque {
		h.everywhere |= way
	}
	if h.byTable == nil {
		h.byTable = map[string]hold{}
	}
	for _, table := range u.targets {
		h.byTable[table] |= way
	}
}

// Hides reports whether the transaction would hide rows from other, or make it wait.
func (h *Holdings) Hides(other Usage) bool {
	met := h.everywhere
	if other.opaque {
		met = h.anywhere
	}
	for _, name := range other.names {
		met |= h.byTable[name]
	}
	matters := changed
	if other.Reads {
		matters |= inserted
	}
	if other.MayWrite() || other.Locks {
		matters |= locked
	}
	return met&matters != 0
}

// LocksRowsOf reports whether the transaction has locked or changed existing rows of a table.
func (h *Holdings) LocksRowsOf(table string) bool { return h.byTable[table]&(changed|locked) != 0 }

// Written returns the tables of the transaction's writes.
func (h *Holdings) Written() (tables []string) {
	for table, ways := range h.byTable {
		if ways != locked {
			tables = append(tables, table)
		}
	}
	return tables
}
