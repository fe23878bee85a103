name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container: # as in ci.yml
      image: golang:1.26-bookworm
      options: --privileged --init
      volumes:
        - /tmp # Docker cannot keep its images in the overlay file system of this container
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests build earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # for PostgreSQL 18 and Kubernetes
      - name: make nightly
        run: .ci/run nightly
