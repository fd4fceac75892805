package fingerprint

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/ackafter/ackafter/internal/text/jsontext"
)

// A path that matches nothing makes different events look equal. The Func cannot fail or read the path in another way: the path
// may be right for other bodies, and stored fingerprints must not change. So it logs a warning, once.

// arrayStep matches what other path syntaxes have for the elements of an array, at the end of a name.
var arrayStep = regexp.MustCompile(`^(\d+|[*#])$|(\[[\d*]*\])+$`)

var nameEscaper = strings.NewReplacer(`\`, `\\`, `.`, `\.`)

// pathWatch looks for the paths of one Func that match nothing.
type pathWatch struct {
	paths    []string
	indexed  []*indexedPath
	reported atomic.Bool
}

// indexedPath is a path with a step that looks like an index.
type indexedPath struct {
	written, plain         string // plain lacks those steps
	writtenTree, plainTree *tree
	settled                atomic.Bool // a body has shown which of them is right
}

// newPathWatch takes valid paths.
func newPathWatch(paths []string) *pathWatch {
	w := &pathWatch{paths: slices.Clone(paths)}
	for _, path := range paths {
		names, _ := jsontext.ParsePath(path)
		var plain []string
		for _, name := range names {
			if name = arrayStep.ReplaceAllString(name, ""); name != "" {
				plain = append(plain, nameEscaper.Replace(name))
			}
		}
		p := &indexedPath{written: path, plain: strings.Join(plain, ".")}
		p.writtenTree, _ = newTree([]string{p.written})
		if p.plainTree, _ = newTree([]string{p.plain}); p.plainTree != nil && p.plain != p.written {
			w.indexed = append(w.indexed, p)
		}
	}
	return w
}

// check takes a valid body. isEmpty says that its fingerprint covers no field.
func (w *pathWatch) check(body []byte, isEmpty bool) {
	for _, p := range w.indexed {
		switch {
		case p.settled.Load():
		case matches(body, p.writtenTree):
			p.settled.Store(true)
		case matches(body, p.plainTree) && !p.settled.Swap(true):
			w.reported.Store(true)
			slog.Default().Warn("fingerprint: a path matches nothing, because a path has no array indexes: "+
				"the right path applies to every element, and changes the fingerprints", slog.String("path", p.written), slog.String("right_path", p.plain))
		}
	}
	if isEmpty && !w.reported.Load() && !w.reported.Swap(true) {
		slog.Default().Warn("fingerprint: a body has none of the fields, so another event with its key counts as a duplicate",
			slog.Any("paths", w.paths))
	}
}

// matches reports whether a valid body has a field at a path of t.
func matches(body []byte, t *tree) bool {
	r := reader{body: body, only: true}
	_, _, _ = r.value(nil, jsontext.SkipSpace(body, 0), t, 0) // The caller reports the rules that a body breaks.
	return r.matched
}
