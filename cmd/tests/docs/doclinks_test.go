package docs

import (
	"go/ast"
	"go/token"
	"maps"
	"path"
	"regexp"
	"strings"
	"testing"
)

// A link to a symbol that does not exist is rendered with its brackets, and no compiler notices it.
func TestLinksInDocCommentsResolve(t *testing.T) {
	packages := promisedPackages(t)
	symbols := make(map[string]map[string]bool) // by the name of the package
	for dir, files := range packages {
		symbols[path.Base(dir)] = declaredNames(files)
	}
	link := regexp.MustCompile(`(?:^|[\s(])\[\*?(?:([a-z]+)\.)?([A-Za-z]\w+(?:\.\w+)?)\]`)
	for dir, files := range packages {
		for _, file := range files {
			for _, comment := range file.Comments {
				for _, match := range link.FindAllStringSubmatch(comment.Text(), -1) {
					owner, name := match[1], match[2]
					if owner == "" {
						owner = path.Base(dir)
					}
					if names, known := symbols[owner]; known && !names[name] {
						t.Errorf("%s: %s does not exist", dir, strings.TrimSpace(match[0]))
					}
				}
			}
		}
	}
}

// declaredNames returns the top-level names of a package, and Type.Name for methods and fields.
func declaredNames(files []*ast.File) map[string]bool {
	names := make(map[string]bool)
	for _, file := range files {
		for _, decl := range file.Decls {
			maps.Copy(names, namesOf(decl))
		}
	}
	return names
}

func namesOf(decl ast.Decl) map[string]bool {
	names := make(map[string]bool)
	prefix := ""
	ast.Inspect(decl, func(n ast.Node) bool {
		var declared []*ast.Ident
		switch n := n.(type) {
		case *ast.GenDecl:
			return n.Tok != token.IMPORT
		case *ast.FuncDecl:
			if n.Recv != nil {
				prefix = strings.TrimPrefix(format(n.Recv.List[0].Type), "*") + "."
			}
			names[prefix+n.Name.Name] = true
			return false
		case *ast.TypeSpec:
			names[n.Name.Name] = true
			prefix = n.Name.Name + "."
		case *ast.ValueSpec:
			declared = n.Names
		case *ast.Field:
			declared = n.Names
		}
		for _, name := range declared {
			names[prefix+name.Name] = true
		}
		return declared == nil
	})
	return names
}
