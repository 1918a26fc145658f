# The program that builds the Linux packages besides nfpm, for x86-64. `micromamba search NAME` prints a build and its hash.
channels: [conda-forge]
dependencies:
  - patchelf==0.19.2=hee9eb32_0[sha256=74ba13a7cd793cae441317d1963f824b1c45f49adde34f9801b3c766986592c5]
