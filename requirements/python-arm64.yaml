# The interpreter of the Linux package and the image for arm64, and its libraries. Nothing else is installed: see README.md.
channels: [conda-forge]
dependencies:
  - python==3.14.4=hfd9ac0a_100_cp314[sha256=d29da77f75e8f9184cc9502d5c44be87397291a9e88819d5418322a173f76303]
  - openssl==3.6.5=he6ad1d5_0[sha256=238136f1df197ecd89bafd728a34d0642176f3170423d13d8276746d675a9485]
  - bzip2==1.0.8=h4777abc_10[sha256=24eacc8a20fd7c4616566178562bef7f9344eb4a8700cfc3180fa75a6ff9d39f]
  - libexpat==2.8.5=h4154aff_0[sha256=d155b9ee74abac0865095a66ebb008be967937a6deea6e7666ba01ead4a155fc]
  - libffi==3.5.2=h376a255_0[sha256=3df4c539449aabc3443bbe8c492c01d401eea894603087fca2917aa4e1c2dea9]
  - liblzma==5.8.3=he30d5cf_1[sha256=f760669fd1cea27f689f411c0d5488e26ce50e382c9b63e4ad348f959850124a]
  - libmpdec==4.0.0=he30d5cf_2[sha256=5d6621a2229777824386164b40c67ff804fe98dd4165354cf73ee73e282a2adf]
  - libsqlite==3.52.0=h022381a_0[sha256=69d3c370a6e21a362765988f9693efdfa7864498120a223b1f91101f4fb2628a] # a build without ICU
  - libzlib==1.3.2=hdc9db2a_3[sha256=76efa6cc9d7e6f5ee3bbca0939f64054af2bdfb3c3632531f8e633cf6c2ea41e]
  - zstd==1.5.7=h9d15635_7[sha256=427fd14bcb3b8659796fecc682716617409350fb5a98e5b7b47558a10d1a2fc7]
