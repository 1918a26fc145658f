# The steps of packaging/release/build, which runs them in parallel in a copy of the commit.
# It sets VERSION, REVISION, SOURCE_DATE_EPOCH and the scratch directory WORK. The results go to WORK/files.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c

FILES  := $(WORK)/files
NAME   := holdfast-$(VERSION)
WHEEL  := $(FILES)/holdfast_secrets-$(VERSION)-py3-none-any.whl
IMAGE  := $(FILES)/$(NAME)-amd64.oci.tar
report  = @echo "$$(date +%T) $(1)"

.PHONY: checksums bom image base package manual chart compose wheels tools

checksums: bom
	cd $(FILES) && sha256sum -- * > $(WORK)/SHA256SUMS

# Without a network, so that the scanner reports only what is in the files.
bom: image package manual chart compose
	$(call report,writing the bill of materials)
	PATH="$(WORK)/programs/bin:$$PATH" unshare --net $(WORK)/tools/bin/python packaging/release/bom.py $(FILES) $(VERSION) $(REVISION)

image: base wheels
	$(call report,building the image)
	packaging/build-image . $(WHEEL) oci-archive:$(IMAGE):localhost/holdfast:$(VERSION) $(WORK)/base.tar
	$(WORK)/tools/bin/python packaging/release/docker_manifest.py $(IMAGE)
	$(call report,built the image)

base:
	$(call report,building the Debian base of the image)
	packaging/build-base $(WORK)/base.tar

package: wheels
	$(call report,building the Debian package)
	packaging/linux/build $(WHEEL) $(FILES)
	$(call report,built the Debian package)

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
