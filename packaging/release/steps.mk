# The steps of packaging/release/build, which runs them in parallel in a copy of the commit.
# It sets VERSION, REVISION, IMAGES, SOURCE_DATE_EPOCH and the scratch directory WORK. The results go to WORK/files.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c

FILES  := $(WORK)/files
NAME   := holdfast-$(VERSION)
WHEEL  := $(FILES)/holdfast_secrets-$(VERSION)-py3-none-any.whl
image   = $(FILES)/$(NAME)-$(1).oci.tar
emulator_arm64 := packaging/emulate-arm64
report  = @echo "$$(date +%T) $(1)"

.PHONY: checksums bom $(IMAGES:%=image-%) $(IMAGES:%=base-%) packages manual chart compose wheels tools

checksums: bom
	cd $(FILES) && sha256sum -- * > $(WORK)/SHA256SUMS

# Without a network, so that the scanner reports only what is in the files.
bom: $(IMAGES:%=image-%) packages manual chart compose
	$(call report,writing the bill of materials)
	PATH="$(WORK)/programs/bin:$$PATH" unshare --net $(WORK)/tools/bin/python packaging/release/bom.py $(FILES) $(VERSION) $(REVISION)

$(IMAGES:%=image-%): image-%: base-% wheels
	$(call report,building the image for $*)
	ARCHITECTURE=$* $(emulator_$*) packaging/build-image . $(WHEEL) oci-archive:$(call image,$*):localhost/holdfast:$(VERSION) $(WORK)/base-$*.tar
	$(WORK)/tools/bin/python packaging/release/docker_manifest.py $(call image,$*)
	$(call report,built the image for $*)

$(IMAGES:%=base-%): base-%:
	$(call report,building the Debian base of the image for $*)
	packaging/build-base $(WORK)/base-$*.tar $*

packages: wheels
	$(call report,building the Linux packages)
	packaging/linux/build $(WHEEL) $(FILES)
	$(call report,built the Linux packages)

manual:
	$(call report,building the manual)
	MAKEFLAGS= PIP_COMPILE=false make -s docs VENV=$(WORK)/venv > /dev/null
	mv site $(WORK)/$(NAME)-manual
	tar -c -C $(WORK) --sort=name --mtime=@$(SOURCE_DATE_EPOCH) --owner=0 --group=0 --numeric-owner $(NAME)-manual | \
	  gzip -n > $(FILES)/$(NAME)-manual.tar.gz
	$(call report,built the manual)

chart: tools
	$(call report,packaging the Helm chart)
	$(WORK)/programs/bin/helm package packaging/helm/holdfast --destination $(WORK)/chart > /dev/null
	mv $(WORK)/chart/*.tgz $(FILES)/$(NAME)-chart.tgz

compose:
	cp packaging/compose/compose.yaml $(FILES)

wheels: tools
	$(call report,building the wheels)
	packaging/build-wheels $(WORK)/tools . $(FILES)

tools:
	$(call report,installing the locked tools)
	PIP_COMPILE=false packaging/install-locked $(WORK)/tools dist
	micromamba create -q -y -p $(WORK)/programs --override-channels -c conda-forge -f requirements/dist-programs.yaml > /dev/null || \
	  { echo "Cannot install requirements/dist-programs.yaml: conda-forge is unreachable, or has no package with a listed hash." >&2; exit 1; }
