//! A [`ReceiverAddress`] as one URL, with the format in its fragment.

use crate::{ReceiverAddress, ReceiverFormat};

const FORMAT: &str = "#orc-format=";

impl ReceiverAddress {
    /// Reads the content of a receiver's file.
    #[must_use]
    pub fn from_stored(text: &str) -> Self {
        let marked = text.rsplit_once(FORMAT);
        let marked = marked.and_then(|(url, name)| Some((url, ReceiverFormat::named(name)?)));
        let (url, format) = marked.unwrap_or((text, ReceiverFormat::Json));
        let url = url.to_owned();
        Self { url, format }
    }

    /// Returns the content of a receiver's file.
    #[must_use]
    pub fn to_stored(&self) -> String {
        match self.format {
            ReceiverFormat::Json => self.url.clone(),
            format => format!("{}{FORMAT}{}", self.url, format.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fragment_becomes_the_format() {
        for (stored, url, format) in [
            (
                "http://a/b#orc-format=ntfy",
                "http://a/b",
                ReceiverFormat::Ntfy,
            ),
            ("http://a/b#c", "http://a/b#c", ReceiverFormat::Json),
        ] {
            let address = ReceiverAddress::from_stored(stored);
            assert_eq!((address.url.as_str(), address.format), (url, format));
            assert_eq!(address.to_stored(), stored);
        }
    }
}
