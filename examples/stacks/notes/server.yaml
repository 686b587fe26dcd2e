# Additions to `compose.yaml` for a server.
#
#     echo first | orc secret create api_key
#     orc -f compose.yaml -f server.yaml up -d --build

services:
  web:
    image: !reset
    build: .
    secrets: [api_key] # the file /run/secrets/api_key

secrets:
  api_key:
    external: true # the engine stores it, so it needs no file
