//! Reads the mirrors of Docker Hub from `registry-mirrors` in Docker's `daemon.json`, and tries them in turn.
//!
//! The file belongs to Docker, so nothing in it fails a pull.

use std::io;
use std::path::Path;

use reqwest::Url;

use super::daemon;
use super::insecure::InsecureRegistries;
use crate::registry::Progress;
use crate::{Credentials, Error, PullProgress, Reference, Result, chain, limits};

/// A place to pull an image from.
pub(crate) struct Source {
    pub(crate) reference: Reference,
    /// The URL of a mirror's API, which ends with `/v2/`. `None` for the registry in the image's name.
    pub(crate) base: Option<Url>,
}

/// The places that may have an image.
pub(crate) struct Sources {
    mirrors: Vec<Source>,
    original: Source,
    /// The reasons why other mirrors, or entries of `insecure-registries`, are left out.
    skipped: Vec<String>,
}

impl Sources {
    /// Finds the sources of an image. Only Docker Hub has mirrors. Blocking.
    pub(crate) fn of(reference: Reference, credentials: &Credentials) -> Sources {
        let insecure = InsecureRegistries::of(credentials);
        let mut mirrors = Vec::new();
        let mut skipped = insecure.warnings.clone();
        if reference.is_docker_hub()
            && let Some(path) = &credentials.docker_daemon
        {
            let file = path.display();
            let urls = read(path).unwrap_or_else(|error| {
                skipped.push(format!("cannot use the mirrors in `{file}`: {error}"));
                Vec::new()
            });
            for url in urls {
                match mirror(&reference, &url, mirrors.len(), &insecure) {
                    Ok(mirror) => mirrors.push(mirror),
                    Err(reason) => {
                        // A password must not reach a log.
                        let url = url.rsplit('@').next().unwrap_or_default();
                        skipped.push(format!("cannot use mirror `{url}` in `{file}`: {reason}"));
                    }
                }
            }
        }
        let base = None;
        Sources {
            mirrors,
            original: Source { reference, base },
            skipped,
        }
    }

    /// Returns the result of the first source with which `attempt` succeeds. The mirrors come first.
    ///
    /// # Errors
    /// The error of the original registry, with those of the mirrors added. Errors of this machine are returned
    /// immediately.
    pub(crate) async fn try_each<'a, T, F: Future<Output = Result<T>>>(
        &'a self,
        progress: Progress<'_>,
        attempt: impl Fn(&'a Source) -> F,
    ) -> Result<T> {
        let warn = |text: String| {
            tracing::warn!("{text}");
            progress(PullProgress::Warning { text });
        };
        self.skipped.iter().cloned().for_each(warn);
        let mut mirror_errors = String::new();
        for mirror in &self.mirrors {
            let (reason, is_missing) = match attempt(mirror).await {
                Err(Error::Registry {
                    reason, is_missing, ..
                }) => (reason, is_missing),
                Err(error @ Error::Credentials { .. }) => (chain(&error), false),
                other => return other,
            };
            let name = mirror.reference.registry();
            if !is_missing {
                warn(format!("cannot use mirror `{name}`: {reason}"));
            }
            mirror_errors.push_str(&format!("; mirror {name}: {reason}"));
        }
        attempt(&self.original).await.map_err(|mut error| {
            if let Error::Registry { reason, .. } = &mut error {
                reason.push_str(&mirror_errors);
            }
            error
        })
    }
}

fn read(path: &Path) -> io::Result<Vec<String>> {
    let urls: Option<Vec<String>> =
        serde_json::from_value(daemon::setting(path, "registry-mirrors")?)?;
    Ok(urls.unwrap_or_default())
}

/// Parses the URL of a mirror. `earlier` is the number of mirrors before it.
fn mirror(
    reference: &Reference,
    url: &str,
    earlier: usize,
    insecure: &InsecureRegistries,
) -> Result<Source, String> {
    let url = Url::parse(url)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@'));
    let source = url.and_then(|mut base| {
        let reference = reference.with_registry(base.authority())?;
        base.set_path(&format!("{}/v2/", base.path().trim_end_matches('/')));
        Some((reference, base))
    });
    let (reference, base) = source.ok_or("it must have the form `https://HOST[:PORT][/PATH]`")?;
    if base.scheme() == "http" && !reference.is_loopback() && insecure.find(&base).is_none() {
        return Err(format!(
            "a mirror on another machine needs `https`, because others could change the images{}",
            insecure.advice(&[base.authority()])
        ));
    }
    if earlier == limits::MIRRORS {
        return Err(format!("only the first {earlier} mirrors are tried"));
    }
    let base = Some(base);
    Ok(Source { reference, base })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the URLs of the mirrors, and the warnings.
    fn sources(reference: &str, text: Option<&str>) -> (Vec<String>, String) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.json");
        text.inspect(|text| std::fs::write(&path, text).unwrap());
        let credentials = Credentials {
            docker_daemon: Some(path),
            ..Credentials::default()
        };
        let found = Sources::of(reference.parse().unwrap(), &credentials);
        let urls = found.mirrors.into_iter().filter_map(|mirror| mirror.base);
        (urls.map(String::from).collect(), found.skipped.concat())
    }

    #[test]
    fn each_mirror_is_used_or_skipped_with_a_reason() {
        for (url, expect) in [
            ("https://mirror.test", Ok("https://mirror.test/v2/")),
            ("HTTPS://a.test:8443/x/", Ok("https://a.test:8443/x/v2/")),
            ("http://[::1]:5000/", Ok("http://[::1]:5000/v2/")),
            ("https://localhost", Ok("https://localhost/v2/")),
            ("http://mirror.test", Err("needs `https`")),
            ("mirror.test:5000", Err("must have the form")),
            ("https://me:word@a.test", Err("mirror `a.test` in")),
        ] {
            let text =
                format!(r#"{{"debug": true, "registry-mirrors": ["{url}", "https://z.test"]}}"#);
            let (mut urls, skipped) = sources("nginx", Some(&text));
            assert_eq!(urls.pop().unwrap(), "https://z.test/v2/");
            assert_eq!(urls, Vec::from_iter(expect), "{url}");
            assert_eq!(skipped.is_empty(), expect.is_ok(), "{url}");
            assert!(skipped.contains(expect.err().unwrap_or("")), "{skipped}");
            assert_eq!(sources("other.test/a", Some(&text)), Default::default());
        }
    }

    #[test]
    fn a_mirror_may_use_plain_http_if_it_is_listed_as_insecure() {
        let text = r#"{"registry-mirrors": ["http://a.test:5000", "http://b.test"], "insecure-registries": ["a.test:5000"]}"#;
        let (urls, skipped) = sources("nginx", Some(text));
        assert_eq!(urls, ["http://a.test:5000/v2/"]);
        assert!(
            skipped.contains("add `b.test` to `insecure-registries`"),
            "{skipped}"
        );
    }

    #[test]
    fn a_file_without_mirrors_causes_a_warning_only_if_it_is_invalid() {
        for text in [" \n", "\u{feff}{}", r#"{"registry-mirrors": null}"#] {
            assert_eq!(sources("nginx", Some(text)), Default::default(), "{text}");
        }
        assert_eq!(sources("nginx", None), Default::default());
        assert!(sources("nginx", Some("[")).1.contains("daemon.json"));
    }
}
