galaxy_info:
  author: The Holdfast authors
  description: Turns fresh Debian hosts into a Holdfast cluster
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
