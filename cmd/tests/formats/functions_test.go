package formats

import (
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// local stands for a result that no other version computes again.
const local = ""

// pinnedFunctions returns the test of each function that computes a hash, or reads an identity from
// the system. That test is in the function's package, and compares a result with a fixed value or
// with what the system reports.
func pinnedFunctions() map[string]string {
	const (
		pinned     = "TestFormatsArePinned"
		identities = "TestIdentitiesNeverChange"
		copies     = "TestRealDirectoryIsToldFromItsCopy"
	)
	return map[string]string{
		"cmd/internal/supervise/runner BootID":              identities,
		"cmd/internal/supervise/runner Processes.Namespace": identities,
		"cmd/internal/supervise/runner Reserve":             local,
		"dmutex/internal/local checkpointID":                pinned,
		"dmutex/internal/job NoteLock":                      "TestNoteLockIsPinned",
		"dmutex/internal/job callKeyOf":                     pinned,
		"dmutex/internal/statedir CheckLog":                 local,
		"dmutex/internal/statedir CheckOriginal":            copies,
		"dmutex/internal/statedir ClockID":                  identities,
		"dmutex/internal/statedir Log.copyLog":              local,
		"dmutex/internal/statedir OS.LacksBirthTimes":       local,
		"dmutex/internal/statedir OS.Stat":                  identities,
		"dmutex/internal/statedir Store.createID":           copies,
		"dmutex/internal/statedir Store.ensureID":           copies,
		"dmutex/internal/statedir crc":                      "TestLogFormatIsStable",
		"dmutex/internal/statedir identify":                 identities,
		"dmutex/x/api/client ThisProcess":                   identities,
		"dmutex/x/api/client agentList.weight":              local,
		"dmutex/x/leaseclock Now":                           identities,
		"dmutex/x/api/server/internal/auth Tokens.Set":      pinned,
		"dmutex/x/api/server derive":                        pinned,
		"dmutex/x/api/server/internal/auth hashOf":          pinned,
		"dmutex/x/api/server indexOf":                       pinned,
		"dmutex/x/api/server lease.secretSuffix":            pinned,
		"node hash.number":                                  pinned,
		"node hash.text":                                    pinned,
		"node mix":                                          pinned,
		"node/membership Machine.draw":                      local,
		"node/membership clusterID":                         pinned,
		"node/value Record.digest":                          pinned,
		"quorum Rotation":                                   "TestRotationNeverChanges",
		"transport checksum":                                "TestFrameFormatIsStable",
		"transport newDialer":                               local,
		"transport/mtls clientSecret":                       "TestDerivationNeverChanges",
		"transport/mtls deriveKey":                          "TestDerivationNeverChanges",
		"transport/x/durable checksumPrefix":                pinned,
	}
}

func TestEachHashAndIdentityHasAPin(t *testing.T) {
	testsize.LeaveToCI(t)
	p, unseen := load(t), pinnedFunctions()
	p.functions(func(name string, decl *ast.FuncDecl) {
		if !p.hashes(decl) && !identifies(decl) {
			return
		}
		test, listed := unseen[name]
		delete(unseen, name)
		switch dir, _, _ := strings.Cut(name, " "); {
		case !listed:
			t.Errorf("%s computes a hash or an identity: pin a result in a test, and list that test in pinnedFunctions", name)
		case test != local && !hasTest(t, dir, test):
			t.Errorf("%s has no test %s: correct pinnedFunctions", dir, test)
		}
	})
	for name := range unseen {
		t.Errorf("%s no longer computes a hash or an identity: check that other versions do not depend on it", name)
	}
}

// hashes reports whether a function calls a package of hashes, or multiplies the result of an XOR.
func (p *program) hashes(decl *ast.FuncDecl) bool {
	for n := range ast.Preorder(decl) {
		if product, ok := n.(*ast.BinaryExpr); ok && product.Op == token.MUL {
			if factor, ok := ast.Unparen(product.X).(*ast.BinaryExpr); ok && factor.Op == token.XOR {
				return true
			}
		}
	}
	packages := regexp.MustCompile(`^(hash/|crypto/(sha|md5|hmac|hkdf|pbkdf2))`)
	return slices.ContainsFunc(p.uses(decl), func(o types.Object) bool {
		_, isFunc := o.(*types.Func)
		return isFunc && packages.MatchString(o.Pkg().Path())
	})
}

// identifies reports whether a function reads what identifies a file, a boot or a namespace, or
// reads a clock of the kernel.
func identifies(decl *ast.FuncDecl) bool {
	source := regexp.MustCompile(`^(Ino|Inode|Birth|Btime|ClockGettime)$|^"/proc/.*(boot_id|/ns/|timens)`)
	for n := range ast.Preorder(decl) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			if source.MatchString(n.Sel.Name) {
				return true
			}
		case *ast.BasicLit:
			if source.MatchString(n.Value) {
				return true
			}
		}
	}
	return false
}

func hasTest(t *testing.T, dir, test string) bool {
	files, _ := filepath.Glob(filepath.Join(root, dir, "*_test.go")) // The pattern is valid.
	return slices.ContainsFunc(files, func(file string) bool {
		text, err := os.ReadFile(file)
		must(t, err)
		return strings.Contains(string(text), "\nfunc "+test+"(")
	})
}
