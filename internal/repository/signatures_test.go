package repository_test

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// forThisModule lists what is exported only so that other packages of this module can reach it. Programs have no use for
// these, so their types stay internal. The same holds for the methods of the stores that inbox.Store does not list.
var forThisModule = []string{
	"inbox.NewLeased",                    // for package pipeline
	"kafka.OpenGroup", "kafka.OpenRange", // for the command

	// These pass between the engine and a store.
	"driver.Batch.Reopen", "driver.Batch.TookBack", "driver.BeginOptions.Fence", "driver.BeginOptions.Order", "driver.Claim.Parked", "driver.Entry.Rerun",
	"driver.OutboxRecord.Mode", "driver.Parked.Lease",
}

// A user who gets or passes a value must be able to declare a variable or a parameter for it.
func TestUsersCanNameThePublicTypes(t *testing.T) {
	t.Parallel()
	packages := publicPackages(t)
	unnamed := newPublicAPI(packages).unnamed
	for _, place := range forThisModule {
		if unnamed[place] == nil {
			t.Errorf("%s has no internal type: remove it from forThisModule", place)
		}
		delete(unnamed, place)
	}
	for _, method := range unlistedStoreMethods(packages) {
		for _, store := range []string{"inbox.Store.", "inboxpgx.Store.", "inboxsql.Store."} {
			delete(unnamed, store+method)
		}
	}
	for _, place := range slices.Sorted(maps.Keys(unnamed)) {
		t.Errorf("%s has types that users cannot name: add a public alias for %s", place, strings.Join(unnamed[place], ", "))
	}
}

// unlistedStoreMethods returns the names of the methods that inbox.Store has only by embedding.
func unlistedStoreMethods(packages []*types.Package) (names []string) {
	inbox := packages[slices.IndexFunc(packages, func(p *types.Package) bool { return p.Path() == module+"/inbox" })]
	store, _ := inbox.Scope().Lookup("Store").Type().Underlying().(*types.Interface)
	for method := range store.Methods() {
		names = append(names, method.Name())
	}
	for listed := range store.ExplicitMethods() {
		names = slices.DeleteFunc(names, func(name string) bool { return name == listed.Name() })
	}
	return names
}

// publicPackages returns the types of the root module's packages that users can import.
func publicPackages(t *testing.T) (public []*types.Package) {
	t.Helper()
	list := func(args ...string) []string {
		output, err := exec.CommandContext(t.Context(), "go", append([]string{"-C", root, "list"}, args...)...).Output()
		if err != nil {
			t.Fatal(err)
		}
		return strings.Fields(string(output))
	}
	paths := slices.DeleteFunc(list("-f", `{{if ne .Name "main"}}{{.ImportPath}}{{end}}`, "./..."), isInternal)
	compiled := map[string]string{}
	for i, file := range list(append([]string{"-export", "-f", "{{.Export}}"}, paths...)...) {
		compiled[paths[i]] = file
	}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) })
	for _, path := range paths {
		p, err := packages.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		public = append(public, p)
	}
	return public
}

func isInternal(path string) bool { return strings.Contains(path+"/", "/internal/") }

// publicAPI is all that a user can reach from the exported names of some packages.
type publicAPI struct {
	named   map[*types.TypeName]bool // the types that a public package declares, or has an alias for
	visited map[*types.TypeName]bool
	unnamed map[string][]string // the types that a user cannot name, by the function, method or field that has them
}

func newPublicAPI(packages []*types.Package) *publicAPI {
	api := &publicAPI{named: map[*types.TypeName]bool{}, visited: map[*types.TypeName]bool{}, unnamed: map[string][]string{}}
	var exported []types.Object
	for _, p := range packages {
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				exported = append(exported, object)
			}
		}
	}
	for _, object := range exported {
		if _, isType := object.(*types.TypeName); isType {
			if named, ok := types.Unalias(object.Type()).(*types.Named); ok {
				api.named[named.Obj()] = true
			}
		}
	}
	for _, object := range exported {
		api.visit(nameOf(object), object.Type())
	}
	return api
}

func nameOf(object types.Object) string { return object.Pkg().Name() + "." + object.Name() }

// visit checks a type and its parts. place is the function, method or field that has the type.
func (api *publicAPI) visit(place string, t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		api.visitNamed(place, t)
	case *types.Map:
		api.visit(place, t.Key())
		api.visit(place, t.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		api.visit(place, t.Elem())
	case *types.Signature:
		api.visit(place, t.Params())
		api.visit(place, t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			api.visit(place, v.Type())
		}
	case *types.Struct:
		api.visitFields(place, t)
	case *types.Interface:
		api.visitMethods(place, t)
	}
}

func (api *publicAPI) visitNamed(place string, t *types.Named) {
	for argument := range t.TypeArgs().Types() {
		api.visit(place, argument)
	}
	switch object := t.Obj(); {
	case object.Pkg() == nil || !strings.HasPrefix(object.Pkg().Path(), module):
	case !api.named[object]:
		if !slices.Contains(api.unnamed[place], nameOf(object)) {
			api.unnamed[place] = append(api.unnamed[place], nameOf(object))
		}
	case !api.visited[object]:
		api.visited[object] = true
		api.visit(nameOf(object), t.Origin().Underlying())
		api.visitMethods(nameOf(object), types.NewPointer(t.Origin()))
	}
}

// visitFields includes the fields that an embedded struct promotes, even if that is not exported.
func (api *publicAPI) visitFields(owner string, t *types.Struct) {
	for field := range t.Fields() {
		embedded := field.Type()
		if pointer, ok := embedded.(*types.Pointer); ok {
			embedded = pointer.Elem()
		}
		if field.Exported() {
			api.visit(owner+"."+field.Name(), field.Type())
		} else if promoted, ok := embedded.Underlying().(*types.Struct); ok && field.Embedded() {
			api.visitFields(owner, promoted)
		}
	}
}

func (api *publicAPI) visitMethods(owner string, t types.Type) {
	for method := range types.NewMethodSet(t).Methods() {
		if method.Obj().Exported() {
			api.visit(owner+"."+method.Obj().Name(), method.Type())
		}
	}
}
