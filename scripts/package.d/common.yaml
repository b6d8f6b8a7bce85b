arch: ${ARCH}
version: ${VERSION}
version_schema: none
maintainer: ${DFS_MAINTAINER}
license: Apache-2.0
section: admin
priority: optional
