# shellcheck shell=bash
# The modules of this repository, for the scripts of this folder. Call the functions in the root.

module=github.com/outbox/outbox

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# workspace prints the folders of go.work's modules, such as "." and "./metrics".
workspace() { go work edit -json go.work | sed -n 's/.*"DiskPath": "\(.*\)".*/\1/p'; }

# libraries prints the folders of the modules that services import beside the root module.
libraries() { printf '%s\n' ./asynqarchive ./metrics ./sink/{kafka,nats,rabbitmq,redis,watermill}; }

# published prints the folders of the modules that a release consists of.
published() { printf '%s\n' . ./cmd/outbox "$(libraries)"; }

# published_packages prints the program, and the packages that a service can import.
published_packages() {
	go list -f '{{if .GoFiles}}{{.Module.Path}}: {{.ImportPath}}{{end}}' work |
		grep -F "$(published | sed "s|^\.|$module|; s|\$|:|")" | cut -d ' ' -f 2 | grep -vE '/(internal|examples)(/|$)'
}

# standalone prints the folders of the modules outside go.work, which use replace directives.
standalone() {
	git ls-files --cached --others --exclude-standard '*/go.mod' ':!*/testdata/*' |
		sed 's|^|./|; s|/go.mod$||' | grep -vxF "$(workspace)"
}

# path_of FOLDER prints the path of a module.
path_of() { echo "$module${1#.}"; }

# required_siblings FOLDER prints those modules of this repository that a module requires.
required_siblings() { sed -nE "s#^(require)?[[:space:]]+($module(/[^ ]+)?) v.*#\2#p" "$1/go.mod"; }
