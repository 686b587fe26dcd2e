//! Finds the most similar name for "did you mean" hints.

/// Maximum number of names to compare.
const CANDIDATES: usize = 2_000;

/// Returns the most similar name, if one is similar enough.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let normal = |text: &str| text.to_ascii_lowercase().replace('-', "_");
    let wanted = normal(name);
    // Longer names allow more differences. Names over 64 characters are not compared, to save time.
    if wanted.len() > 64 {
        return None;
    }
    let allowed = (wanted.chars().count() / 3).max(1);
    known
        .into_iter()
        .take(CANDIDATES)
        .filter(|candidate| candidate.len() <= 64)
        .map(|candidate| (strsim::osa_distance(&wanted, &normal(candidate)), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, candidate)| candidate)
}

/// Formats names as `` `a`, `b`, `c` ``. Long lists are shortened.
pub(crate) fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    const SHOWN: usize = 12;
    let names: Vec<&str> = names.into_iter().collect();
    let mut text = names
        .iter()
        .take(SHOWN)
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(", ");
    if names.len() > SHOWN {
        text.push_str(&format!(" and {} more", names.len() - SHOWN));
    }
    text
}

/// Returns the hint for an unknown name: the known names, and the most similar one.
#[must_use]
pub fn unknown_name_hint<'a>(
    kind: &str,
    name: &str,
    known: impl IntoIterator<Item = &'a str> + Clone,
) -> String {
    if known.clone().into_iter().next().is_none() {
        return format!("no {kind} are defined");
    }
    let all = listed(known.clone());
    match nearest(name, known) {
        Some(near) => format!("defined {kind} are {all}; did you mean `{near}`?"),
        None => format!("defined {kind} are {all}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_similar_name_is_suggested() {
        let known = ["image", "init", "ports", "environment", "depends_on"];
        for (typed, meant) in [
            ("imgae", Some("image")),
            ("port", Some("ports")),
            ("enviroment", Some("environment")),
            ("depends-on", Some("depends_on")),
            ("dependsOn", Some("depends_on")),
            ("quite_different", None),
        ] {
            assert_eq!(nearest(typed, known), meant, "{typed}");
        }
    }
}
