//! A [`PinnedImage`] as one text: an id, or `amd64=sha256:…,arm64=sha256:…`.

use std::fmt;

use crate::PinnedImage;
use crate::stack::pinned::Variant;

impl From<&str> for PinnedImage {
    fn from(text: &str) -> Self {
        let variant = |part: &str| {
            let pair = part.rsplit_once('=');
            Variant {
                architecture: pair.map(|(architecture, _)| architecture.to_owned()),
                id: pair.map_or(part, |(_, id)| id).to_owned(),
            }
        };
        Self(text.split(',').map(variant).collect())
    }
}

impl From<String> for PinnedImage {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<PinnedImage> for String {
    fn from(image: PinnedImage) -> Self {
        image.to_string()
    }
}

impl fmt::Display for PinnedImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, variant) in self.0.iter().enumerate() {
            if position > 0 {
                f.write_str(",")?;
            }
            if let Some(architecture) = &variant.architecture {
                write!(f, "{architecture}=")?;
            }
            f.write_str(&variant.id)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_architecture_finds_its_image() {
        let stored = json!("amd64=sha256:a,arm64=sha256:b");
        let both: PinnedImage = serde_json::from_value(stored).unwrap();
        let ids = [("amd64", "sha256:a".into()), ("arm64", "sha256:b".into())];
        assert_eq!(both, PinnedImage::per_architecture(ids.into()));
        assert_eq!(both.for_architecture("arm64"), "sha256:b");
        assert_eq!(both.for_architecture("s390x"), "sha256:a");
        assert_eq!(both.single(), None);

        let digest = PinnedImage::from("app@sha256:c");
        assert!(digest.is_digest() && !both.is_digest());
        assert_eq!(digest.for_architecture("arm64"), "app@sha256:c");
        assert_eq!(digest.single(), Some("app@sha256:c"));
    }

    #[test]
    fn any_text_is_written_as_it_was_read() {
        for text in [
            "",
            "sha256:a",
            "amd64=a,arm64=b",
            "a,b",
            "=a",
            "a=b=c,",
            ",=",
        ] {
            let image: PinnedImage = serde_json::from_value(json!(text)).unwrap();
            assert_eq!(json!(image), json!(text));
        }
    }
}
