package lint_test

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Sizes of the programs in testdata/client without symbols, on linux/amd64 with Go 1.26. If the
// test fails, find out with `go build -ldflags=-dumpdep` which package needs a function. Usually, a
// client imports a package of the broker that has an init function. slices.SortFunc adds about 15 kB
// for each type of element, so code of clients that rarely sorts uses sort.Slice.
const (
	maxClientBytes    = 27e6
	maxClientTagBytes = 14e6 // with the build tag mq_client
)

func TestClientProgram_StaysSmall(t *testing.T) {
	t.Parallel()
	for tags, most := range map[string]int64{"": maxClientBytes, "mq_client": maxClientTagBytes} {
		info, err := os.Stat(buildProgram(t, "client", tags))
		if err != nil {
			t.Fatal(err)
		}
		if info.Size() > most {
			t.Errorf("a client program with -tags=%q has %d bytes, more than %d", tags, info.Size(), most)
		}
	}
}

func TestClientProgram_OpenBrokerIsUnsupported(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), buildProgram(t, "embedded", "mq_client")).Output()
	if err != nil || !strings.HasPrefix(string(out), "true true mq: ") {
		t.Errorf("%q, %v", out, err)
	}
}

func TestClientProgram_HasNoEngine(t *testing.T) {
	t.Parallel()
	engine := regexp.MustCompile(`/(pebble|dragonboat)\b`)
	for _, c := range []struct {
		name   string
		env    []string
		beyond *regexp.Regexp
	}{
		{"mq_client", []string{"GOFLAGS=-tags=mq_client"}, engine},
		{"32-bit", []string{"GOFLAGS=", "GOOS=linux", "GOARCH=arm", "CGO_ENABLED=0"}, engine},
		{"with the broker", nil, regexp.MustCompile(`/(crashdisk|mqtest)\b`)}, // parts of tests
	} {
		cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", module)
		cmd.Env = append(os.Environ(), c.env...)
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		for _, dep := range strings.Fields(string(out)) {
			if c.beyond.MatchString(dep) {
				t.Errorf("%s: the root imports %s", c.name, dep)
			}
		}
	}
}

// Programs that compile with the broker must also compile without it.
func TestClientProgram_HasTheWholeAPI(t *testing.T) {
	t.Parallel()
	if with, without := exported(t), exported(t, "mq_client"); !slices.Equal(with, without) {
		t.Errorf("the root exports\n%v\nand with mq_client\n%v", with, without)
	}
}

// exported returns the exported names of the root package, including methods.
func exported(t *testing.T, tags ...string) []string {
	t.Helper()
	ctx := build.Default
	ctx.BuildTags = tags
	pkg, err := ctx.ImportDir(root, 0)
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, file := range pkg.GoFiles {
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, file), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.FileExports(f)
		for _, d := range f.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Recv == nil {
					names[d.Name.Name] = true
				} else if of := typeName(d.Recv.List[0].Type); ast.IsExported(of) {
					names[of+"."+d.Name.Name] = true
				}
			case *ast.GenDecl:
				for _, s := range d.Specs {
					switch s := s.(type) {
					case *ast.TypeSpec:
						names[s.Name.Name] = true
					case *ast.ValueSpec:
						for _, name := range s.Names {
							names[name.Name] = true
						}
					}
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}

func typeName(e ast.Expr) string {
	if p, ok := e.(*ast.StarExpr); ok {
		e = p.X
	}
	return e.(*ast.Ident).Name
}

// buildProgram builds a program of testdata without symbols.
func buildProgram(t *testing.T, name, tags string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	out, err := exec.CommandContext(t.Context(), "go", "build", "-tags="+tags, "-ldflags=-s -w", "-o", path, "./testdata/"+name).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}
