// Package documented runs the code that the documentation shows in other languages. What has to be
// installed for a language is named by a flag of the test binary. Without the flag its tests skip.
package documented

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	node   = flag.String("node", "", "a folder whose node_modules has the packages that the page names: its Node.js runs too")
	python = flag.String("python", "", "a Python that has the packages that the page names: its Python runs too")
	ruby   = flag.String("ruby", "", "a Ruby that has the gems that the page names: its Ruby runs too")
	php    = flag.String("php", "", "a PHP that has the extensions that the page names: its PHP runs too")
	java   = flag.String("java", "", "a class path that has the packages that the page names: its Java runs too")
	rust   = flag.String("rust", "", "a folder with a Cargo package that has the crates that the page names: its Rust runs too")
)

var block = regexp.MustCompile("(?s)\n```(\\w*)\n(.*?\n)```")

// Code returns the code of a page by the heading above it and its language.
func Code(t *testing.T, page string) map[string]map[string]string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	code := map[string]map[string]string{}
	for section := range strings.SplitSeq(string(text), "\n## ") {
		heading, text, _ := strings.Cut(section, "\n")
		byLanguage := map[string]string{}
		for _, found := range block.FindAllStringSubmatch(text, -1) {
			byLanguage[found[1]] = found[2]
		}
		code[strings.TrimPrefix(heading, "# ")] = byLanguage
	}
	return code
}

// Runs tells whether a flag lets the code of a language run. Go needs none.
func Runs(language string) bool {
	needs := map[string]*string{"js": node, "python": python, "ruby": ruby, "php": php, "java": java, "rust": rust}[language]
	return needs == nil || *needs != ""
}

// Require skips the test if the code of a language does not run here.
func Require(t *testing.T, language string) {
	t.Helper()
	if !Runs(language) {
		t.Skipf("docs/development.md says how to run the documented code in %s", language)
	}
}

// Command returns the command that runs a program. The language must be one that [Runs].
func Command(t *testing.T, language, program string) *exec.Cmd {
	t.Helper()
	folder := t.TempDir()
	switch language {
	case "go":
		built := filepath.Join(folder, "program")
		if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", built, write(t, folder, "*.go", program)).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return exec.Command(built)
	case "js":
		return exec.Command("node", write(t, *node, "*.mjs", program)) // Node.js looks for node_modules beside it
	case "python":
		return exec.Command(*python, "-u", write(t, folder, "*.py", program))
	case "ruby":
		return exec.Command(*ruby, write(t, folder, "*.rb", program))
	case "php":
		return exec.Command(*php, write(t, folder, "*.php", program))
	case "java":
		return exec.Command("java", "-cp", *java, write(t, folder, "*.java", program))
	case "rust":
		examples := filepath.Join(*rust, "examples")
		if err := os.MkdirAll(examples, 0o700); err != nil {
			t.Fatal(err)
		}
		name := strings.TrimSuffix(filepath.Base(write(t, examples, "documented*.rs", program)), ".rs")
		cmd := exec.Command("cargo", "run", "--quiet", "--example", name)
		cmd.Dir = *rust // Cargo looks for its configuration there
		return cmd
	}
	t.Fatalf("no way to run %s", language)
	return nil
}

// write writes a file whose name no other has, and removes it when the test ends.
func write(t *testing.T, folder, pattern, text string) (name string) {
	t.Helper()
	file, err := os.CreateTemp(folder, pattern)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(file.Name()) })
	_, err = file.WriteString(text)
	if closed := file.Close(); err == nil {
		err = closed
	}
	if err != nil {
		t.Fatal(err)
	}
	return file.Name()
}
