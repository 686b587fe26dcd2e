services:
  default:
    image: toolbox
  unconfined:
    image: toolbox
    security_opt: ["seccomp:unconfined"]
  custom:
    image: toolbox
    security_opt: ["seccomp:./deny-mkdir.json"]
