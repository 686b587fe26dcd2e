# The stacks of this repository. Each one is the directory with its name.
stacks:
  db:
  blog:
  shop:
    depends_on: [db]
    env: {REPLICAS: 2}
