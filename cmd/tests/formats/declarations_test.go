package formats

import (
	"go/ast"
	"go/constant"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/pins"
	"github.com/treequorum/dmutex/node/lab/srcedit"
)

// survey collects the declarations that define formats.
type survey struct {
	*program

	found   pins.Set
	encoded map[types.Type]bool // The types whose values leave the process.
}

func TestDeclarationsArePinned(t *testing.T) {
	s := survey{program: load(t), found: make(pins.Set), encoded: make(map[types.Type]bool)}
	s.findJSON()
	s.visit(s.packages[srcedit.Module+"/node"].Scope().Lookup("Message").Type(), "", false)
	s.findConstants()
	pins.Check(t, s.found)
}

// findJSON visits each struct with a JSON tag, and each type that is passed to package json.
func (s *survey) findJSON() {
	for _, object := range s.info.Defs {
		if name, ok := object.(*types.TypeName); ok && strings.Contains(name.Type().Underlying().String(), `json:\"`) {
			s.visit(name.Type(), "", true)
		}
	}
	fromJSON := func(o types.Object) bool { return o.Pkg().Path() == "encoding/json" }
	for expr := range s.info.Types {
		if call, ok := expr.(*ast.CallExpr); ok && slices.ContainsFunc(s.uses(call.Fun), fromJSON) {
			for _, arg := range call.Args {
				s.visit(s.info.TypeOf(arg), "", true)
			}
		}
	}
}

// visit marks a type and its parts as encoded. If they have keys, as in JSON, it lists the exported
// fields of their structs. The name is that of the enclosing type or field.
func (s *survey) visit(typ types.Type, name string, hasKeys bool) {
	switch typ := types.Unalias(typ).(type) {
	case *types.Named:
		if !s.owns(typ.Obj()) || s.encoded[typ] {
			return
		}
		s.encoded[typ] = true
		name = dirOf(typ.Obj()) + " " + typ.Obj().Name()
		if _, isStruct := typ.Underlying().(*types.Struct); hasKeys && !isStruct {
			s.found["type "+name] = describe(typ.Underlying())
		}
		s.visit(typ.Underlying(), name, hasKeys)
	case *types.Struct:
		for i := range typ.NumFields() {
			field := typ.Field(i)
			if !field.Exported() && !field.Embedded() {
				continue
			}
			if hasKeys && name != "" {
				s.found["key "+name+"."+field.Name()] = describeField(field, typ.Tag(i))
			}
			s.visit(field.Type(), name+"."+field.Name(), hasKeys)
		}
	case *types.Map:
		s.visit(typ.Key(), name, hasKeys)
		s.visit(typ.Elem(), name, hasKeys)
	case interface{ Elem() types.Type }:
		s.visit(typ.Elem(), name, hasKeys)
	}
}

func describe(typ types.Type) string { return types.TypeString(typ, (*types.Package).Name) }

func describeField(field *types.Var, tag string) string {
	if field.Embedded() {
		tag += " (embedded)"
	}
	return strings.Join(strings.Fields(describe(field.Type())+" "+tag), " ")
}

// findConstants lists the members of encoded enumerations, the words that name something, the
// versions of formats, the exported limits, and each number that an encoder or a hash uses. It also
// lists the plain numbers and times in the packages whose decisions must agree between nodes.
func (s *survey) findConstants() {
	word := regexp.MustCompile(`^\S+\s?$`)
	unpromised := []string{"cmd/internal/cli", "cmd/internal/cli/option", "dmutex/x/logging"} // Text for people.
	versionOrLimit := regexp.MustCompile(`^Max|([fF]ormat|Version)$`)
	agreeing := regexp.MustCompile(`^(node/|quorum|dmutex/internal/job|dmutex/x/(period|wallclock))`)
	for _, object := range s.info.Defs {
		c, ok := object.(*types.Const)
		switch {
		case !ok || c.Parent() != c.Pkg().Scope() || slices.Contains(unpromised, dirOf(c)):
		case s.encoded[c.Type()] && isEnumerated(c),
			c.Val().Kind() == constant.String && word.MatchString(constant.StringVal(c.Val())),
			agreeing.MatchString(dirOf(c)) && isQuantity(c),
			versionOrLimit.MatchString(c.Name()):
			s.addConstant(c)
		}
	}
	s.functions(func(_ string, decl *ast.FuncDecl) {
		objects := s.uses(decl)
		isBinary := slices.ContainsFunc(objects, func(o types.Object) bool { return o.Pkg().Path() == "encoding/binary" })
		if !isBinary && !s.hashes(decl) && !slices.ContainsFunc(objects, isCoder) {
			return
		}
		for _, object := range objects {
			if c, ok := object.(*types.Const); ok && s.owns(c) && c.Parent() == c.Pkg().Scope() && !s.encoded[c.Type()] {
				s.addConstant(c)
			}
		}
	})
}

// isEnumerated reports whether a constant of an encoded type is a member of an enumeration. Times
// are not, and neither are the markers for the end of an enumeration, which move as it grows.
func isEnumerated(c *types.Const) bool {
	isTime := c.Type().Underlying() == types.Typ[types.Int64]
	return !isTime && !strings.HasPrefix(c.Name(), "max") && c.Name() != "spaces"
}

// isQuantity reports whether a constant is an untyped number or a time.
func isQuantity(c *types.Const) bool {
	return c.Type() == types.Typ[types.UntypedInt] || c.Type().Underlying() == types.Typ[types.Int64]
}

func isCoder(o types.Object) bool { return dirOf(o) == "transport" && o.Name() == "coder" }

func (s *survey) addConstant(c *types.Const) {
	s.found["const "+dirOf(c)+" "+c.Name()] = c.Val().ExactString()
}
