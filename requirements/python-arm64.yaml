# The interpreter of the Linux package for arm64, and its libraries. Nothing else is installed: see README.md.
channels: [conda-forge]
dependencies:
  - python==3.11.15=h91f4b29_0_cpython[sha256=da3aa4c63af904d38c2e0b6ceecfa539d60c2653ac3cff7cae79d87298dc4fb0]
  - openssl==3.6.5=he6ad1d5_0[sha256=238136f1df197ecd89bafd728a34d0642176f3170423d13d8276746d675a9485]
  - bzip2==1.0.8=h4777abc_10[sha256=24eacc8a20fd7c4616566178562bef7f9344eb4a8700cfc3180fa75a6ff9d39f]
  - libexpat==2.8.5=h4154aff_0[sha256=d155b9ee74abac0865095a66ebb008be967937a6deea6e7666ba01ead4a155fc]
  - libffi==3.5.2=h376a255_0[sha256=3df4c539449aabc3443bbe8c492c01d401eea894603087fca2917aa4e1c2dea9]
  - liblzma==5.8.3=he30d5cf_1[sha256=f760669fd1cea27f689f411c0d5488e26ce50e382c9b63e4ad348f959850124a]
  - libsqlite==3.52.0=h022381a_0[sha256=69d3c370a6e21a362765988f9693efdfa7864498120a223b1f91101f4fb2628a] # a build without ICU
  - libxcrypt==4.4.36=h31becfc_1[sha256=6b46c397644091b8a26a3048636d10b989b1bf266d4be5e9474bf763f828f41f]
  - libzlib==1.3.2=hdc9db2a_3[sha256=76efa6cc9d7e6f5ee3bbca0939f64054af2bdfb3c3632531f8e633cf6c2ea41e]
