package webhook

import (
	"net/url"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/keyfunc"
)

// idFields are the values of a request that a Sender.ID can read, in any of its alternatives.
type idFields struct {
	json, form, headers []string
	// inList says that the JSON paths begin at an event, and not at the body.
	inList bool
}

// fieldsOfID reads an id's definition. It returns nil if that does not name every field, as for keyfunc.Custom.
func fieldsOfID(id keyfunc.Func, inList bool) *idFields {
	if id == nil {
		return nil
	}
	definition, isKnownVersion := strings.CutSuffix(id.Definition(), ";v1")
	if strings.HasPrefix(definition, "custom:"+contentIDDefinition) {
		return &idFields{inList: inList} // Any unsigned field changes this id, so a signature of fields has never fixed it.
	}
	if hasEscapes := strings.Contains(definition, `\`); hasEscapes || !isKnownVersion {
		return nil
	}
	fields := &idFields{inList: inList}
	words := strings.FieldsFunc(definition, func(c rune) bool { return strings.ContainsRune("(|)", c) })
	for i, word := range words {
		kind, list, hasList := strings.Cut(word, ":")
		names := strings.Split(list, ",")
		isOperator := slices.Contains([]string{"join", "first", "prefix"}, word)
		isPrefixText := !hasList && i > 0 && words[i-1] == "prefix"
		switch {
		case isOperator, isPrefixText:
		case kind == "json":
			fields.json = append(fields.json, names...)
		case kind == "form":
			fields.form = append(fields.form, names...)
		case kind == "header":
			fields.headers = append(fields.headers, names...)
		default:
			return nil
		}
	}
	return fields
}

// reads reports whether the id can depend on the value of a named placeholder.
func (f *idFields) reads(p signedPart) bool {
	switch {
	case p.header != "":
		return f.readsHeader(p.header)
	case p.field.kind == inJSON && f.inList:
		return true
	case p.field.isJSON():
		signed := strings.Join(p.field.path, ".") + "."
		return slices.ContainsFunc(f.json, func(path string) bool { return strings.HasPrefix(path+".", signed) })
	}
	return slices.Contains(f.form, p.field.name) || f.readsHeader(HeaderQueryPrefix+url.QueryEscape(p.field.name))
}

func (f *idFields) readsHeader(name string) bool {
	return slices.ContainsFunc(f.headers, func(header string) bool { return strings.EqualFold(header, name) })
}
