# The interpreter of the Linux package and the image for x86-64, and its libraries. Nothing else is installed: see README.md.
channels: [conda-forge]
dependencies:
  - python==3.14.8=hcd007b5_102_cp314[sha256=32a39d6b85fd55d9949ea48d63887bef0dc61dca46d9844d4b409eb993460617]
  - openssl==3.6.5=h781a0a9_0[sha256=9c1533f1cf784f0e250919c0c9762d0b0e6bc727a79290ffb7cea1ceca1d038c]
  - bzip2==1.0.8=hda65f42_10[sha256=1a0d382c515ebf55f8ee1f38c8b81bc95af5c2acc42ad53b66bc5df932032f96]
  - libexpat==2.8.5=hd2095e1_0[sha256=6de73033a7c5f712c9c5a54124e4581e025691029835e5bceaf10a333a7e7bc0]
  - libffi==3.7.0=h81df57d_1[sha256=c8c7583ef063bc3c430f1d48298e5ad24f796a35c22ed5b14183325825a61106]
  - liblzma==5.8.3=hb03c661_1[sha256=9787df8c22a59c9a70d3e5a10db9ad663485e75e9ccc3f09bd092cb7b95e0dab]
  - libmpdec==4.0.0=hb03c661_2[sha256=46820b4a835e175940ae20bec00fdddaff804cda27a1408ab1b95e77a2196437]
  - libsqlite==3.54.1=h0737f62_100[sha256=107ba2f9134b45a6fdaf8d2485f432e3a643fdfaf711a325d0c9139b580b3523]
  - libzlib==1.3.2=h25fd6f3_3[sha256=eb8a0db0aa570124f7d2a93d7c7f596e3390df5e047818d873baad32985fc736]
  - zstd==1.5.7=hb78ec9c_7[sha256=47d682b9f6d6ec9eb1a6e6c3e75ea6273e899e78fb7fc59f81d39745009fbc60]
