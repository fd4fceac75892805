package inboxsql

import (
	"cmp"
	"context"
	sqldriver "database/sql/driver"
	"fmt"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// definition is what the database's catalog says about a table, a view or a function. A run asks only when calls
// on a JoinedDB overlap in a way that their SQL does not show to be safe.
type definition struct {
	generatesID bool
	uses        []string // through its triggers or its own SQL
	cascadesTo  []string
}

// definitionOf reads the catalog once for each name. The caller holds the lock.
func (r *run) definitionOf(ctx context.Context, name string) (definition, error) {
	d, isKnown := r.inner.definitions[name]
	switch {
	case name == sqltext.NextVal, !sqltext.IsPlainName(name):
		return definition{generatesID: true}, nil
	case isKnown, r.hasFailed():
		return d, nil
	}
	texts, err := r.readTexts(ctx, r.store.dialect.Definitions(name))
	if err != nil {
		return d, err
	}
	r.noteSnapshot() // MySQL keeps its catalog in InnoDB.
	for _, text := range texts {
		if child, isCascade := strings.CutPrefix(text, dialect.CascadesTo); isCascade {
			d.cascadesTo = append(d.cascadesTo, strings.ToLower(child))
		}
		d.generatesID = d.generatesID || text == dialect.GeneratesID
		d.uses = append(d.uses, r.store.usageOf(text).Objects()...)
	}
	if r.inner.definitions == nil {
		r.inner.definitions = map[string]definition{}
	}
	r.inner.definitions[name] = d
	return d, nil
}

// reachedFrom returns the names, and all that they use directly or indirectly.
func (r *run) reachedFrom(ctx context.Context, names []string, onlyInserts bool) ([]string, error) {
	reached := slices.Clone(names)
	for i := 0; i < len(reached); i++ {
		d, err := r.definitionOf(ctx, reached[i])
		if err != nil {
			return nil, err
		}
		if onlyInserts && i < len(names) {
			d.cascadesTo = nil
		}
		for _, name := range slices.Concat(d.uses, d.cascadesTo) {
			if !slices.Contains(reached, name) {
				reached = append(reached, name)
			}
		}
	}
	return reached, nil
}

// readTexts is a dialect.ReadTexts. The run cannot go on after its failure. The caller holds the lock.
func (r *run) readTexts(ctx context.Context, query string) ([]string, error) {
	watched, stop := r.session.watch(ctx)
	texts, err := queryTexts(watched, r.session.raw, query)
	stop()
	if err != nil {
		return nil, r.refuse(r.session.checkError(ctx, err, false))
	}
	return texts, nil
}

func queryTexts(ctx context.Context, conn sqldriver.Conn, query string) ([]string, error) {
	if queryer, ok := conn.(sqldriver.QueryerContext); ok {
		return firstColumn(queryer.QueryContext(ctx, query, nil))
	}
	st, err := prepare(ctx, conn, query)
	if err != nil {
		return nil, err
	}
	texts, err := firstColumn(stmtQuery(ctx, st, nil))
	return texts, cmp.Or(err, st.Close())
}

func firstColumn(raw sqldriver.Rows, err error) (texts []string, _ error) {
	if err != nil {
		return nil, err
	}
	all := bufferRows(raw, false)
	for _, row := range all.sets[0].rows {
		if row[0] != nil {
			texts = append(texts, fmt.Sprintf("%s", row[0]))
		}
	}
	return texts, cmp.Or(all.err, raw.Close())
}
