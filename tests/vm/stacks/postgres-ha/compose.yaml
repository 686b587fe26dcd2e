# An application that includes the example `postgres-ha`, which is copied into this directory.
name: shop
include:
  - path: [postgres-ha/compose.yaml, prebuilt.yaml]
services:
  app:
    image: orc/demo
    command: demo sleep
    depends_on:
      primary: {condition: service_healthy}
