//! Compresses responses. The encoder is flushed whenever the service pauses, so streams are not delayed.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use hyper::body::{Body, Frame, Incoming};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::body::{BodyError, Content, Polled};
use crate::headers::{has_item, list};
use crate::limits::{COMPRESSED_RESPONSES, SMALLEST_COMPRESSED_BYTES};

/// These levels take about half the CPU time of the defaults, for nearly the same size.
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 2;
/// A window of 128 KiB keeps an encoder below 1 MiB.
const ZSTD_WINDOW_LOG: u32 = 17;

/// The compressible media types other than `text/*`, `*+json` and `*+xml`.
const COMPRESSIBLE_TYPES: [&str; 11] = [
    "application/javascript",
    "application/json",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "application/yaml",
    "font/otf",
    "font/ttf",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];
/// Headers that describe the exact bytes of a body.
const EXACT_BYTES_HEADERS: [&str; 4] = [
    "content-encoding",
    "content-range",
    "content-digest",
    "repr-digest",
];

static ENCODERS: Semaphore = Semaphore::const_new(COMPRESSED_RESPONSES);

/// A content coding. If a client accepts both equally, the later one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coding {
    Gzip,
    Zstd,
}

impl Coding {
    /// Returns the coding that a request prefers.
    fn preferred_in(headers: &HeaderMap) -> Option<Self> {
        let weighted = |item: &[u8]| {
            let item = str::from_utf8(item).ok()?;
            let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight: f32 = weight.split_once('=')?.1.trim().parse().ok()?;
            let mut codings = [Self::Gzip, Self::Zstd].into_iter();
            let coding = codings.find(|coding| name.trim().eq_ignore_ascii_case(coding.name()))?;
            (weight > 0.0).then_some(((weight * 1000.0) as u16, coding))
        };
        let accepted = list(headers, header::ACCEPT_ENCODING).filter_map(weighted);
        accepted.max().map(|(_, coding)| coding)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }
}

/// The parts of a request that decide about the compression of its response.
pub(crate) struct Negotiation {
    coding: Option<Coding>,
    /// Whether the client revalidates a copy that may have been compressed.
    has_weak_etag: bool,
}

impl Negotiation {
    pub(crate) fn of(request: &HeaderMap) -> Self {
        Self {
            coding: Coding::preferred_in(request),
            has_weak_etag: list(request, header::IF_NONE_MATCH).any(|tag| tag.starts_with(b"W/")),
        }
    }

    /// Decides whether to compress a response, and changes its headers accordingly.
    pub(crate) fn apply(self, response: &mut Response<Content>) -> Option<Box<Compressor>> {
        let Content::Backend { body, .. } = response.body() else {
            return None;
        };
        let (has_body, status) = (!body.is_end_stream(), response.status());
        let headers = response.headers_mut();
        // Caches replace their stored headers with the 304's headers.
        let is_revalidated = status == StatusCode::NOT_MODIFIED;
        if is_revalidated && self.has_weak_etag {
            weaken_etag(headers);
        }
        let is_compressible = is_compressible(status, headers);
        if (is_compressible || is_revalidated)
            && !has_item(headers, header::VARY, "accept-encoding")
        {
            headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        let coding = self.coding.filter(|_| is_compressible && has_body)?;
        let compressor = Compressor {
            _permit: ENCODERS.try_acquire().ok()?,
            encoder: Encoder::new(coding).ok()?,
            progress: Progress::Flushed,
        };
        let name = HeaderValue::from_static(coding.name());
        headers.insert(header::CONTENT_ENCODING, name);
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::ACCEPT_RANGES);
        weaken_etag(headers);
        Some(Box::new(compressor))
    }
}

/// A strong ETag would let a client resume a compressed body with a range of the uncompressed one.
fn weaken_etag(headers: &mut HeaderMap) {
    if let Some(tag) = headers.get_mut(header::ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}

fn is_compressible_type(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();
    // These protocols compress each message, and their clients do not expect `Content-Encoding`.
    if media_type.starts_with("application/grpc") || media_type.starts_with("application/connect+")
    {
        return false;
    }
    // An event stream would occupy an encoder for hours.
    media_type.starts_with("text/") && media_type != "text/event-stream"
        || media_type.ends_with("+json")
        || media_type.ends_with("+xml")
        || COMPRESSIBLE_TYPES.contains(&media_type.as_str())
}

fn is_compressible(status: StatusCode, headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name)?.to_str().ok();
    let size = text(header::CONTENT_LENGTH).and_then(|size| size.parse::<u64>().ok());
    text(header::CONTENT_TYPE).is_some_and(is_compressible_type)
        && size.is_none_or(|size| size >= SMALLEST_COMPRESSED_BYTES)
        && !matches!(status.as_u16(), ..200 | 204..=206 | 304)
        && !(EXACT_BYTES_HEADERS.iter()).any(|name| headers.contains_key(*name))
        && !has_item(headers, header::CACHE_CONTROL, "no-transform")
}

enum Encoder {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    fn new(coding: Coding) -> io::Result<Self> {
        Ok(match coding {
            Coding::Gzip => {
                let level = flate2::Compression::new(GZIP_LEVEL);
                Self::Gzip(GzEncoder::new(Vec::new(), level))
            }
            Coding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                Self::Zstd(encoder)
            }
        })
    }

    fn input(&mut self) -> &mut dyn Write {
        match self {
            Self::Gzip(encoder) => encoder,
            Self::Zstd(encoder) => encoder,
        }
    }

    fn output(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Gzip(encoder) => encoder.get_mut(),
            Self::Zstd(encoder) => encoder.get_mut(),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        // flate2 loses a flush that fills its buffer of 32 KiB.
        loop {
            let before = self.output().len();
            self.input().flush()?;
            if self.output().len() - before < 16 << 10 {
                return Ok(());
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Gzip(encoder) => encoder.try_finish(),
            Self::Zstd(encoder) => encoder.do_finish(),
        }
    }
}

/// Compresses the body of one response.
pub(crate) struct Compressor {
    encoder: Encoder,
    progress: Progress,
    _permit: SemaphorePermit<'static>,
}

enum Progress {
    /// The client can decode everything that the service has sent.
    Flushed,
    Unflushed,
    /// The task that reads from the service has had a turn since the last data.
    Yielded,
    Finished {
        trailers: Option<Frame<Bytes>>,
    },
}

impl Compressor {
    /// Returns the next frame of the compressed body. After an error, the body stays incomplete, so the client notices it.
    pub(crate) fn poll_frame(
        &mut self,
        body: &mut Incoming,
        context: &mut Context<'_>,
    ) -> Polled<BodyError> {
        loop {
            if let Progress::Finished { trailers } = &mut self.progress {
                return Poll::Ready(trailers.take().map(Ok));
            }
            self.progress = match Pin::new(&mut *body).poll_frame(context)? {
                Poll::Pending if matches!(self.progress, Progress::Flushed) => {
                    return Poll::Pending;
                }
                // hyper hands over one chunk at a time, so more may have arrived already. Each flush costs bytes.
                Poll::Pending if matches!(self.progress, Progress::Unflushed) => {
                    self.progress = Progress::Yielded;
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Pending => {
                    self.encoder.flush()?;
                    Progress::Flushed
                }
                Poll::Ready(frame) => match frame.as_ref().and_then(Frame::data_ref) {
                    Some(data) => {
                        self.encoder.input().write_all(data)?;
                        Progress::Unflushed
                    }
                    None => {
                        self.encoder.finish()?;
                        Progress::Finished { trailers: frame }
                    }
                },
            };
            let output = std::mem::take(self.encoder.output());
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_coding_with_the_highest_weight_wins() {
        for (accepted, expect) in [
            ("gzip, deflate, br, zstd", Some(Coding::Zstd)),
            ("GZIP", Some(Coding::Gzip)),
            ("zstd;q=0.5, gzip ; q=0.8", Some(Coding::Gzip)),
            ("zstd;q=0, gzip;q=0.000", None),
            ("gzip;q=x, zstd;", None),
            ("br, identity", None),
        ] {
            let value = HeaderValue::from_static(accepted);
            let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, value)]);
            assert_eq!(Coding::preferred_in(&headers), expect, "{accepted}");
        }
    }

    #[test]
    fn a_flush_releases_everything_after_any_amount_of_data() {
        let digests =
            (0..4_000_u32).map(|n| ring::digest::digest(&ring::digest::SHA256, &n.to_be_bytes()));
        let noise = Vec::from_iter(digests.flat_map(|digest| digest.as_ref().to_vec()));
        for size in (1..noise.len()).step_by(4_001) {
            let mut encoder = Encoder::new(Coding::Gzip).unwrap();
            encoder.input().write_all(&noise[..size]).unwrap();
            encoder.flush().unwrap();
            let mut decoded = Vec::new();
            let mut decoder = flate2::read::GzDecoder::new(&encoder.output()[..]);
            io::Read::read_to_end(&mut decoder, &mut decoded).unwrap_err();
            assert_eq!(decoded.len(), size);
        }
    }

    #[test]
    fn only_text_that_may_change_is_compressible() {
        for (status, content_type, (name, value), expect) in [
            (200, "Text/HTML; charset=utf-8", ("a", "b"), true),
            (404, "application/problem+json", ("a", "b"), true),
            (200, "image/png", ("a", "b"), false),
            (200, "text/event-stream", ("a", "b"), false),
            (200, "application/grpc+json", ("a", "b"), false),
            (206, "text/plain", ("a", "b"), false),
            (304, "text/plain", ("a", "b"), false),
            (200, "text/plain", ("content-length", "1023"), false),
            (200, "text/plain", ("content-encoding", "br"), false),
            (200, "text/css", ("cache-control", "a, no-transform"), false),
        ] {
            let response = Response::builder().status(status).header(name, value);
            let response = response.header(header::CONTENT_TYPE, content_type);
            let response = response.body(()).unwrap();
            let found = is_compressible(response.status(), response.headers());
            assert_eq!(found, expect, "{response:?}");
        }
    }
}
