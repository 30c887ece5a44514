package main

import (
	"encoding/json"
	"fmt"
	"go/types"
	"io"
	"os"
	"path/filepath"
)

// size counts the things that later releases must keep.
type size struct {
	PublicNames, Tables, Functions, Triggers int
}

// measure counts the names of the public packages, and the schema's objects in the tree at root.
func measure(root string, packages packageSet) (size, error) {
	text, err := os.ReadFile(filepath.Join(root, "internal/schema/objects.json"))
	if err != nil {
		return size{}, err
	}
	var schema struct{ Objects []struct{ Kind string } }
	err = json.Unmarshal(text, &schema)
	if err != nil {
		return size{}, fmt.Errorf("read objects.json: %w", err)
	}
	kinds := make(map[string]int)
	for _, object := range schema.Objects {
		kinds[object.Kind]++
	}
	s := size{Tables: kinds["table"], Functions: kinds["function"], Triggers: kinds["trigger"]}
	for _, p := range packages {
		if public(p) {
			s.PublicNames += exportedNames(p)
		}
	}
	return s, nil
}

// exportedNames counts a package's exported declarations, and their exported methods and fields.
func exportedNames(p *types.Package) (count int) {
	for _, name := range p.Scope().Names() {
		object := p.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		count++
		for _, member := range declaredMembers(object) {
			if member.Exported() {
				count++
			}
		}
	}
	return count
}

// declaredMembers returns the methods and fields of a type's declaration. An alias has none.
func declaredMembers(object types.Object) (members []types.Object) {
	named, ok := object.Type().(*types.Named)
	if !ok || named.Obj() != object {
		return nil
	}
	for method := range named.Methods() {
		members = append(members, method)
	}
	switch underlying := named.Underlying().(type) {
	case *types.Struct:
		for field := range underlying.Fields() {
			members = append(members, field)
		}
	case *types.Interface:
		for method := range underlying.ExplicitMethods() {
			members = append(members, method)
		}
	}
	return members
}

// record stores s as the size of the last release.
func (s size) record(file string) error {
	text, err := json.MarshalIndent(s, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(text, '\n'), 0o644)
}

// report prints s beside the size that is recorded in file.
func (s size) report(out io.Writer, file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var released size
	err = json.Unmarshal(text, &released)
	if err != nil {
		return fmt.Errorf("read %s: %w", file, err)
	}
	row := func(name string, before, now int) string {
		return fmt.Sprintf("%-12s %13d %6d %+7d\n", name, before, now, now-before)
	}
	_, err = fmt.Fprint(out,
		"              last release    now  change\n",
		row("public names", released.PublicNames, s.PublicNames),
		row("tables", released.Tables, s.Tables),
		row("functions", released.Functions, s.Functions),
		row("triggers", released.Triggers, s.Triggers))
	return err
}
