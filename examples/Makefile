# `make go`, `make java` and `make node` generate that language's stubs into LANGUAGE/gen and build its example.
# See docs/reference/grpc.md.
BUF ?= buf
# The plugin protocol is not part of the API.
PROTOS := $(filter-out $(wildcard ../proto/v1/*plugin*.proto),$(wildcard ../proto/v1/*.proto))
MAVEN_PLATFORM := $(shell uname -sm | sed -E 's/Linux /linux-/; s/Darwin /osx-/; s/aarch64|arm64/aarch_64/')

.PHONY: all go java node clean
.DELETE_ON_ERROR:

all: go java node
go: go/build/example
java: java/build/classes/Example.class
node: node/build/example.js

# The files import each other as holdfast/proto/v1/NAME.proto.
build/proto/.done: $(PROTOS)
	rm -rf $(@D)
	mkdir -p $(@D)/holdfast/proto/v1
	cp $^ $(@D)/holdfast/proto/v1
	touch $@

%/gen/.done: %/buf.gen.yaml build/proto/.done
	@command -v $(BUF) > /dev/null || { echo "generating stubs needs buf: install it, or set BUF to its absolute path"; exit 1; }
	cd $* && $(BUF) generate ../build/proto
	touch $@

go/gen/.done: go/go.sum
java/gen/.done: java/build/lib/.done
node/gen/.done: node/node_modules/.package-lock.json

go/build/example: export CGO_ENABLED = 0
go/build/example: go/gen/.done $(wildcard go/*.go)
	cd go && go build -buildvcs=false -o build/example .

# Maven has no lock file, so every download must be listed in SHA256SUMS.
java/build/lib/.done: java/pom.xml java/SHA256SUMS
	rm -rf $(@D)
	cd java && mvn -q -B enforcer:enforce dependency:copy-dependencies \
	  -Dplatform=$(MAVEN_PLATFORM) -Dmdep.stripVersion -DoutputDirectory=build/lib -DmarkersDirectory=build
	cd $(@D) && shasum -a 256 * > ../SHA256SUMS
	@! grep -vxFf java/SHA256SUMS java/build/SHA256SUMS || \
	  { echo "these downloads are not in java/SHA256SUMS: add them only if you changed java/pom.xml"; exit 1; }
	install $(@D)/protoc-$(MAVEN_PLATFORM).exe java/build/protoc
	install $(@D)/protoc-gen-grpc-java-$(MAVEN_PLATFORM).exe java/build/protoc-gen-grpc-java
	touch $@

java/build/classes/Example.class: java/gen/.done $(wildcard java/*.java)
	cd java && javac --release 25 -cp 'build/lib/*' -d build/classes *.java gen/holdfast/v1/*.java

node/node_modules/.package-lock.json: node/package-lock.json
	cd node && npm ci --silent

node/build/example.js: node/gen/.done node/tsconfig.json $(wildcard node/*.ts)
	cd node && node_modules/.bin/tsc

clean:
	rm -rf build */build */gen node/node_modules
