//! The name of the image that each node creates from its own binary.

/// The built-in image. It has a different ID on each node, so it is never pulled, copied or pinned.
pub const BUILT_IN_IMAGE: &str = "orc/demo";

/// Returns whether a name is a spelling of [`BUILT_IN_IMAGE`].
#[must_use]
pub fn is_built_in_image(name: &str) -> bool {
    let name = name.strip_suffix(":latest").unwrap_or(name);
    let path = (name.strip_prefix("docker.io/")).or_else(|| name.strip_prefix("index.docker.io/"));
    path.unwrap_or(name) == BUILT_IN_IMAGE
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_default_registry_and_tag_name_the_built_in_image() {
        for (name, expected) in [
            ("orc/demo", true),
            ("orc/demo:latest", true),
            ("docker.io/orc/demo", true),
            ("docker.io/orc/demo:latest", true),
            ("orc/demo:2", false),
            ("orc/demos", false),
            ("example.com/orc/demo", false),
        ] {
            assert_eq!(super::is_built_in_image(name), expected, "{name}");
        }
    }
}
