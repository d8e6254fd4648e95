namespace: holdfast
name: cluster
version: 0.3.0
readme: README.md
authors: [The Holdfast authors]
description: Sets up a Holdfast cluster, and manages its virtual machines
license: [Apache-2.0]
tags: [infrastructure, linux, storage]
build_ignore: [tests, .ansible, .ansible-lint]
