package main

import (
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/txtar"
)

// writeBaseline returns the public API and the given internal names as Go declarations with empty
// bodies, one section per package. Unlike the compiler's export data, this format is readable by
// people and by later versions of Go.
func writeBaseline(current packageSet, internal []name) ([]byte, error) {
	w := make(writer)
	for _, path := range slices.Sorted(maps.Keys(current)) {
		if p := current[path]; public(p) {
			w.section(p)
			for _, name := range p.Scope().Names() {
				if token.IsExported(name) {
					w.declare(p.Scope().Lookup(name))
				}
			}
		}
	}
	for _, n := range internal {
		w.declare(current[n.path].Scope().Lookup(n.identifier))
	}
	archive := &txtar.Archive{Comment: []byte("Written by tools/compat/check.sh --update.\n\n")}
	for _, path := range slices.Sorted(maps.Keys(w)) {
		archive.Files = append(archive.Files, txtar.File{Name: path, Data: w[path].source()})
	}
	text := txtar.Format(archive)
	written, err := readBaseline(text, current)
	if err != nil {
		return nil, fmt.Errorf("read the new baseline back: %w", err)
	}
	if changes := incompatible(written, current); len(changes) > 0 {
		return nil, fmt.Errorf("the new baseline differs from the packages: %s", strings.Join(changes, "; "))
	}
	return text, nil
}

// writer holds the sections of a baseline by import path.
type writer map[string]*section

// section is one package of a baseline.
type section struct {
	pkg          *types.Package
	imports      map[string]string // paths by name
	declarations map[string]string // by name
}

func (w writer) section(p *types.Package) *section {
	if w[p.Path()] == nil {
		w[p.Path()] = &section{p, make(map[string]string), make(map[string]string)}
	}
	return w[p.Path()]
}

func (s *section) source() []byte {
	text := fmt.Appendf(nil, "package %s\n", s.pkg.Name())
	for _, name := range slices.Sorted(maps.Keys(s.imports)) {
		text = fmt.Appendf(text, "import %s %q\n", name, s.imports[name])
	}
	for _, name := range slices.Sorted(maps.Keys(s.declarations)) {
		text = fmt.Appendln(text, s.declarations[name])
	}
	return append(text, '\n')
}

// qualify is a [types.Qualifier]. It imports p under a name that conflicts with no other name in
// the section.
func (s *section) qualify(p *types.Package) string {
	if p == s.pkg {
		return ""
	}
	name := p.Name()
	for s.pkg.Scope().Lookup(name) != nil || s.imports[name] != "" && s.imports[name] != p.Path() {
		name += "_"
	}
	s.imports[name] = p.Path()
	return name
}

// declare adds object and the types that it refers to, unless object belongs to another project.
// Users can reach those types even if they are unexported or internal.
func (w writer) declare(object types.Object) {
	if !ours(object.Pkg()) {
		return
	}
	s := w.section(object.Pkg())
	name := object.Name()
	if _, seen := s.declarations[name]; seen {
		return
	}
	s.declarations[name] = "" // a type can mention itself
	switch t := object.Type(); object := object.(type) {
	case *types.Const:
		s.declarations[name] = "const " + name + w.constant(s, object)
	case *types.Var:
		s.declarations[name] = "var " + name + " " + w.spell(s, t)
	case *types.Func:
		s.declarations[name] = "func " + w.function(s, object)
	case *types.TypeName:
		s.declarations[name] = "type " + w.spell(s, t) + " " + w.definition(s, t)
	}
}

// constant returns the text after a constant's name.
func (w writer) constant(s *section, c *types.Const) string {
	value := c.Val().ExactString()
	if c.Val().Kind() == constant.Float {
		value = "1.0 * " + value // the exact value is a fraction of integers
	}
	if basic, ok := c.Type().(*types.Basic); !ok || basic.Info()&types.IsUntyped == 0 {
		return " " + w.spell(s, c.Type()) + " = " + value
	}
	if c.Type() == types.Typ[types.UntypedRune] {
		value = `'\x00' + ` + value
	}
	return " = " + value
}

// inventedName matches the names that the compiler gives to the results of some functions.
var inventedName = regexp.MustCompile(`#\w+`)

func (w writer) function(s *section, f *types.Func) string {
	return f.Name() + inventedName.ReplaceAllString(strings.TrimPrefix(w.spell(s, f.Type()), "func"), "_") + " {}"
}

// definition returns the text after a type's name, with its exported methods.
func (w writer) definition(s *section, t types.Type) (text string) {
	if alias, ok := t.(*types.Alias); ok {
		return "= " + w.spell(s, alias.Rhs())
	}
	if fields, ok := t.Underlying().(*types.Struct); ok {
		text = w.structure(s, fields)
	} else {
		text = w.spell(s, t.Underlying())
	}
	var methods []string
	for m := range t.(*types.Named).Methods() {
		if m.Exported() {
			methods = append(methods, "\nfunc ("+w.spell(s, m.Signature().Recv().Type())+") "+w.function(s, m))
		}
	}
	slices.Sort(methods)
	return text + strings.Join(methods, "")
}

// structure returns a struct type as Go source. It omits private fields, but preserves their effect
// on comparability.
func (w writer) structure(s *section, t *types.Struct) string {
	var fields, private string
	for f := range t.Fields() {
		switch {
		case f.Embedded():
			fields += "\t" + w.spell(s, f.Type()) + "\n"
		case f.Exported():
			fields += "\t" + f.Name() + " " + w.spell(s, f.Type()) + "\n"
		case !types.Comparable(f.Type()):
			private = "\t_ func() // not comparable\n"
		}
	}
	return "struct {\n" + fields + private + "}"
}

// spell returns a type as Go text, and declares the types that it mentions.
func (w writer) spell(s *section, t types.Type) string {
	w.mention(t)
	return types.TypeString(t, s.qualify)
}

// mention declares every named type that t refers to.
func (w writer) mention(t types.Type) {
	switch t := t.(type) {
	case interface { // defined types and aliases
		Obj() *types.TypeName
		TypeArgs() *types.TypeList
		TypeParams() *types.TypeParamList
	}:
		if p := t.Obj().Pkg(); p != nil {
			w.declare(p.Scope().Lookup(t.Obj().Name()))
		}
		for argument := range t.TypeArgs().Types() {
			w.mention(argument)
		}
		if t.TypeArgs().Len() == 0 {
			w.mentionConstraints(t.TypeParams())
		}
	case *types.Signature:
		w.mentionConstraints(t.TypeParams())
		w.mention(t.Params())
		w.mention(t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			w.mention(v.Type())
		}
	case *types.Struct:
		for f := range t.Fields() {
			w.mention(f.Type())
		}
	case *types.Interface:
		for m := range t.ExplicitMethods() {
			w.mention(m.Type())
		}
		for embedded := range t.EmbeddedTypes() {
			w.mention(embedded)
		}
	case *types.Union:
		for term := range t.Terms() {
			w.mention(term.Type())
		}
	case *types.Map:
		w.mention(t.Key())
		w.mention(t.Elem())
	case interface{ Elem() types.Type }: // pointers, slices, arrays and channels
		w.mention(t.Elem())
	}
}

func (w writer) mentionConstraints(parameters *types.TypeParamList) {
	for p := range parameters.TypeParams() {
		w.mention(p.Constraint())
	}
}
