package sqlstore

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// condition builds a WHERE clause from the fields that an operator has set. Leaving out the other
// fields lets the planner use an index.
type condition struct {
	sql  string
	args []any
}

func newCondition() *condition { return &condition{sql: "true"} }

func (c *condition) and(sql string) { c.sql += " and " + sql }

// arg adds an argument and returns its placeholder.
func (c *condition) arg(v any) string {
	c.args = append(c.args, v)
	return "$" + strconv.Itoa(len(c.args))
}

// equal compares a text column with value. An empty value matches every row.
func (c *condition) equal(name, value string) {
	switch {
	case !Storable(value):
		c.and("false")
	case value != "":
		c.and(name + " = " + c.arg(value))
	}
}

// messageKey is equal for a message key, given in full or in its stored form.
func (c *condition) messageKey(name, key string) {
	switch {
	case !Storable(key):
		c.and("false")
	case key != "":
		first, second := keyForms(key)
		c.and(name + " in (" + c.arg(first) + ", " + c.arg(second) + ")")
	}
}

// messageKeys is messageKey. With prefix it also matches the keys that have further parts.
func (c *condition) messageKeys(name, key string, prefix bool) {
	if !prefix || key == "" || !Storable(key) {
		c.messageKey(name, key)
		return
	}
	key = strings.TrimSuffix(key, "|")
	c.and("(" + name + " = " + c.arg(key) + " or " + name + " >= " + c.arg(key+"|") + " and " + name + " < " + c.arg(key+"}") + ")")
}

// keyRange matches the message keys from one text and before another.
func (c *condition) keyRange(from, to string) {
	c.and("message_key >= " + c.arg(from) + " and message_key < " + c.arg(to))
}

func (c *condition) clone() *condition { return &condition{sql: c.sql, args: slices.Clone(c.args)} }

// between matches a time in the interval [since, before). A zero time is no limit.
func (c *condition) between(name string, since, before time.Time) {
	if !since.IsZero() {
		c.and(name + " >= {time " + c.arg(Micros(since)) + "}")
	}
	if !before.IsZero() {
		c.and(name + " < {time " + c.arg(Micros(before)) + "}")
	}
}

// ActionCondition returns the condition on inbox_actions for the fields of operations.ActionFilter.
func ActionCondition(k driver.Key, destination string, since, before time.Time, belowID int64) (sql string, args []any) {
	c := newCondition()
	c.and("expires_at > {now-ceiling}")
	c.equal("tenant", k.Tenant)
	c.equal("consumer", k.Consumer)
	c.messageKey("message_key", k.MessageKey)
	c.equal("destination", destination)
	c.between("acted_at", since, before)
	if belowID > 0 {
		c.and("id < " + c.arg(belowID))
	}
	return c.sql, c.args
}
