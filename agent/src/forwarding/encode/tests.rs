//! Compares the encoders' output with the wire formats.

use cluster::compose_spec::Logging;

use super::*;

pub(in crate::forwarding) fn encoder_for(
    driver: &str,
    options: &[(&str, &str)],
) -> (Encoder, Forwarding) {
    let options = options
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()));
    let job = Job {
        logging: Logging {
            driver: Some(driver.to_owned()),
            options: options.collect(),
        },
        tag: "web".to_owned(),
        fields: [("_a".to_owned(), "b\n".to_owned())].into(),
        ..Job::default()
    };
    let settings = job.settings().unwrap();
    let encoder = Encoder {
        hostname: "box".to_owned(),
        time_zone: TimeZone::UTC,
        message_id: 0,
        ..Encoder::new(&job, &settings)
    };
    (encoder, settings)
}

pub(in crate::forwarding) fn batch_of(encoder: &mut Encoder, text: &[u8]) -> Batch {
    let line = LogLine {
        // The last second of a leap day.
        at_ms: 1_709_251_199_123,
        stream: Stream::Stdout,
        bytes: text.to_vec(),
        seq: 7,
        partial: false,
    };
    let mut batch = Batch::default();
    encoder.encode(&line, &mut batch);
    batch
}

fn check(driver: &str, options: &[(&str, &str)], expected: &[u8]) {
    let (mut encoder, _) = encoder_for(driver, options);
    let batch = batch_of(&mut encoder, b"hi");
    let bytes = match driver {
        "loki" => snap::raw::Decoder::new()
            .decompress_vec(&encoder.loki_request(&batch))
            .unwrap(),
        _ => encoder.stream_bytes(&batch).0,
    };
    let expected = expected.escape_ascii().to_string();
    let expected = expected.replace("PID", &std::process::id().to_string());
    assert_eq!(bytes.escape_ascii().to_string(), expected, "{options:?}");
}

#[test]
#[rustfmt::skip]
fn syslog_messages_have_the_header_and_framing_of_their_format() {
    let format = |name| ("syslog-format", name);
    let tls = ("syslog-address", "tcp+tls://logs");
    check("syslog", &[tls], b"<30>Feb 29 23:59:59 web[PID]: hi\n");
    check("syslog", &[format("rfc3164"), ("syslog-facility", "user")], b"<14>Feb 29 23:59:59 box web[PID]: hi\n");
    check("syslog", &[format("rfc5424micro")], b"<30>1 2024-02-29T23:59:59.123000Z box web PID web - hi\n");
    let message = format!("<30>1 2024-02-29T23:59:59Z box web {} web - hi\n", std::process::id());
    check("syslog", &[format("rfc5424"), tls], format!("{} {message}", message.len()).as_bytes());
}

#[test]
#[rustfmt::skip]
fn structured_messages_carry_the_fields_of_the_container() {
    check("journald", &[], b"PRIORITY=6\nSYSLOG_TIMESTAMP=2024-02-29T23:59:59.123Z\n_a\n\x02\0\0\0\0\0\0\0b\n\nMESSAGE=hi\n");
    let record = b"\x83\xa2_a\xa2b\n\xa3log\xa2hi\xa6source\xa6stdout";
    check("fluentd", &[], &[&b"\x94\xa3web\xce\x65\xe1\x1a\x7f"[..], record, b"\x80"].concat());
    check(
        "fluentd",
        &[("fluentd-sub-second-precision", "true"), ("fluentd-request-ack", "true")],
        &[&b"\x94\xa3web\xd7\0\x65\xe1\x1a\x7f\x07\x54\xd4\xc0"[..], record, b"\x81\xa5chunk\xb8AAAAAAAAAAAAAAAAAAAAAQ=="].concat(),
    );
    check(
        "loki",
        &[("loki-url", "http://logs")],
        b"\x0a\x30\x0a\x1b{_a=\"b\\n\", source=\"stdout\"}\x12\x11\x0a\x0b\x08\xff\xb4\x84\xaf\x06\x10\xc7\xa9\xd3\x3a\x12\x02hi",
    );
}

#[test]
fn gelf_messages_are_terminated_for_tcp_and_compressed_for_udp() {
    let (mut encoder, _) = encoder_for("gelf", &[("gelf-address", "tcp://logs:1")]);
    let batch = batch_of(&mut encoder, b"a\0b");
    let json = batch.messages[0].bytes.strip_suffix(b"\0").unwrap();
    let expected = serde_json::json!({
        "version": "1.1", "host": "box", "short_message": "a\0b", "timestamp": 1_709_251_199.123, "level": 6, "_a": "b\n",
    });
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(json).unwrap(),
        expected
    );
    for (compression, first_byte) in [("", 0x1f), ("zlib", 0x78), ("none", b'{')] {
        let options = [
            ("gelf-address", "udp://logs:1"),
            ("gelf-compression-type", compression),
        ];
        let batch = batch_of(&mut encoder_for("gelf", &options).0, b"hi");
        assert_eq!(batch.messages[0].bytes[0], first_byte);
    }
}

#[test]
fn a_long_gelf_message_is_chunked_and_split_if_it_needs_too_many_chunks() {
    let options = [
        ("gelf-address", "udp://logs:1"),
        ("gelf-compression-type", "none"),
    ];
    for (byte, count) in [(b'x', 1), (1, 4)] {
        let line = vec![byte; 100_000];
        let mut messages = BTreeMap::<Vec<u8>, Vec<u8>>::new();
        for chunk in batch_of(&mut encoder_for("gelf", &options).0, &line).messages {
            let (head, data) = chunk.bytes.split_at(12);
            assert!(head.starts_with(b"\x1e\x0f") && head[10] < head[11] && head[11] <= 128);
            messages
                .entry(head[2..10].to_vec())
                .or_default()
                .extend(data);
        }
        assert_eq!(messages.len(), count);
        let text = |json: &Vec<u8>| {
            let message: serde_json::Value = serde_json::from_slice(json).unwrap();
            message["short_message"].as_str().unwrap().to_owned()
        };
        assert!(String::from_iter(messages.values().map(text)).as_bytes() == line);
    }
}

#[test]
fn a_split_leaves_the_message_with_the_middle_byte_alone() {
    for (sizes, expected) in [
        (&[1, 1][..], [1, 1, 0]),
        (&[1, 1, 1, 1, 1], [2, 1, 2]),
        (&[90, 1, 1], [0, 1, 2]),
        (&[1, 1, 1, 90, 1], [3, 1, 1]),
    ] {
        let mut batch = Batch::default();
        batch.extend(sizes.iter().map(|&size| Message {
            stream: Stream::Stdout,
            at_ms: 0,
            bytes: vec![0; size],
        }));
        let lengths = batch.split().map(|part| part.messages.len());
        assert_eq!(lengths, expected, "{sizes:?}");
    }
}
