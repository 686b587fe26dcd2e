//! Checks the URLs of sources, and creates their secrets.

use std::io::Read;

use crate::failure::{Context, Outcome};

/// Creates the secret of a webhook.
pub fn new_secret() -> Outcome<String> {
    let mut bytes = [0; 20];
    let random =
        std::fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    random.doing(|| "cannot create a secret".to_owned())?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Returns why the engine cannot follow a URL, if it cannot.
pub fn check_url(url: &str, insecure: bool) -> Result<(), String> {
    let (protocol, rest) = url.split_once("://").unwrap_or(("", url));
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if url.starts_with('-') || host.starts_with('-') || url.chars().any(char::is_control) {
        return Err(format!("`{url}` is not a URL"));
    }
    if host.contains('@') {
        return Err("the URL contains a user name; credentials are not supported yet".to_owned());
    }
    let is_loopback = host == "localhost"
        || host.starts_with("localhost:")
        || host.starts_with("127.")
        || host.starts_with("[::1]");
    match protocol {
        "https" => Ok(()),
        "http" if is_loopback || insecure => Ok(()),
        "http" => Err(format!(
            "`{url}` is not encrypted; use https, or `--insecure` in a trusted network"
        )),
        _ => Err(format!(
            "`{url}` cannot be followed yet; only https:// and http:// URLs are supported"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dangerous_and_unsupported_urls_are_refused() {
        let check = |url: &str, insecure: bool, expect: &str| match check_url(url, insecure) {
            Ok(()) => assert_eq!(expect, "", "{url}"),
            Err(error) => assert!(
                !expect.is_empty() && error.contains(expect),
                "{url}: {error}"
            ),
        };
        check("https://git.example.org/a.git", false, "");
        check("http://127.0.0.1:3000/a.git", false, "");
        check("http://git.example.org/a.git", false, "not encrypted");
        check("http://git.example.org/a.git", true, "");
        check("--upload-pack=touch /tmp/x", false, "not a URL");
        check(
            "https://me:secret@git.example.org/a.git",
            false,
            "credentials",
        );
        check("ext::sh -c id", false, "cannot be followed");
        check("file:///etc", true, "cannot be followed");
    }
}
