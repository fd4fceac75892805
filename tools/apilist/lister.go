package main

import (
	"cmp"
	"fmt"
	"go/types"
	"reflect"
	"strings"
)

// lister turns exported objects into lines.
type lister struct {
	names map[*types.TypeName]string // the released names of types
	lines []string
}

func (l *lister) add(words ...string) { l.lines = append(l.lines, strings.Join(words, " ")) }

func (l *lister) object(o types.Object) {
	name := fullName(o)
	switch o := o.(type) {
	case *types.Const:
		l.add(name, "const", l.typ(o.Type()), "=", o.Val().ExactString())
	case *types.Var:
		l.add(name, "var", l.typ(o.Type()))
	case *types.Func:
		l.add(name, l.typ(o.Type()))
	case *types.TypeName:
		l.typeName(name, types.Unalias(o.Type()))
	}
}

func (l *lister) typeName(name string, t types.Type) {
	named, ok := t.(*types.Named)
	if !ok {
		l.add(name, "=", l.typ(t))
		return
	}
	named = named.Origin()
	l.add(name, "is", l.names[named.Obj()]+l.typeParams(named.TypeParams()))
	if types.Comparable(named) {
		l.add(name, "comparable")
	}
	if fields, ok := named.Underlying().(*types.Struct); ok {
		l.fields(name, fields)
	} else {
		l.add(name, "type", l.typ(named.Underlying()))
	}
	for prefix, receiver := range map[string]types.Type{"": named, "*": types.NewPointer(named)} {
		for method := range types.NewMethodSet(receiver).Methods() {
			if method.Obj().Exported() {
				l.add(prefix+name+"."+method.Obj().Name(), l.typ(method.Type()))
			}
		}
	}
}

// fields lists the exported fields with their names in JSON, and those that an unexported embedded
// struct promotes.
func (l *lister) fields(name string, s *types.Struct) {
	l.add(name, "struct")
	for i := range s.NumFields() {
		f := s.Field(i)
		if tag, _, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ","); f.Exported() && tag != "-" {
			l.add(name+"."+f.Name(), "json", cmp.Or(tag, f.Name()))
		}
		switch inner, isStruct := f.Type().Underlying().(*types.Struct); {
		case f.Exported() && f.Embedded():
			l.add(name+"."+f.Name(), "embedded", l.typ(f.Type()))
		case f.Exported():
			l.add(name+"."+f.Name(), l.typ(f.Type()))
		case f.Embedded() && isStruct:
			l.fields(name, inner)
		}
	}
}

// typ prints a type without parameter names, and with the released names of types. An interface
// has all its methods in one line, since a new method breaks its implementations.
func (l *lister) typ(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		name := cmp.Or(l.names[t.Obj()], fullName(t.Obj()))
		for arg := range t.TypeArgs().Types() {
			name += "[" + l.typ(arg) + "]"
		}
		return name
	case *types.TypeParam:
		return fmt.Sprint("$", t.Index())
	case *types.Pointer:
		return "*" + l.typ(t.Elem())
	case *types.Slice:
		return "[]" + l.typ(t.Elem())
	case *types.Map:
		return "map[" + l.typ(t.Key()) + "]" + l.typ(t.Elem())
	case *types.Signature:
		variadic := ""
		if t.Variadic() {
			variadic = "..."
		}
		return "func" + l.typeParams(t.TypeParams()) + l.tuple(t.Params()) + variadic + l.tuple(t.Results())
	case *types.Interface:
		if !t.IsMethodSet() {
			return t.String()
		}
		var methods []string
		for m := range t.Methods() {
			methods = append(methods, m.Name()+" "+l.typ(m.Type()))
		}
		return "interface{" + strings.Join(methods, "; ") + "}"
	default:
		return t.String()
	}
}

func (l *lister) tuple(vars *types.Tuple) string {
	var all []string
	for v := range vars.Variables() {
		all = append(all, l.typ(v.Type()))
	}
	return "(" + strings.Join(all, ", ") + ")"
}

func (l *lister) typeParams(params *types.TypeParamList) (text string) {
	for p := range params.TypeParams() {
		text += "[" + l.typ(p.Constraint()) + "]"
	}
	return text
}
