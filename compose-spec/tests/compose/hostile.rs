//! Hostile and invalid input causes an error, quickly and with little memory.

use compose_spec::{LoadRequest, MemoryFiles, load};

use crate::support::{load_fixture, refused, request};

#[test]
fn alias_bombs_are_refused() {
    let mut text = String::from("x-0: &a0 [x, x, x, x, x, x, x, x, x]\n");
    for level in 1..9 {
        let aliases = vec![format!("*a{}", level - 1); 9].join(", ");
        text.push_str(&format!("x-{level}: &a{level} [{aliases}]\n"));
    }
    refused(
        &text,
        "aliases inside anchors expand to more than 10000 values",
    );
}

#[test]
fn aliases_may_be_used_often_but_have_a_limit() {
    let text = |uses: usize| {
        let uses = vec!["*a"; uses].join(", ");
        format!("x-a: &a [x, x, x]\nx-many: [{uses}]\nservices: {{web: {{image: x}}}}")
    };
    assert!(load_fixture(&text(20_000), |_| {}).project.is_some());
    refused(&text(30_000), "aliases expand to more than 100000 values");
}

#[test]
fn many_services_can_share_an_environment_file() {
    let each = (0..1_200).map(|index| format!("  s{index}: {{image: a, env_file: shared.env}}\n"));
    let services = String::from_iter(each);
    let text = format!("--- compose.yaml\nservices:\n{services}--- shared.env\nA=1\n");
    assert!(load_fixture(&text, |_| {}).project.is_some());
}

#[test]
#[ignore = "slow"]
fn includes_that_multiply_are_refused() {
    let mut text = String::from("--- compose.yaml\ninclude: [0.yaml]\n--- 30.yaml\nservices: {}\n");
    for level in 0..30 {
        let next = level + 1;
        text += &format!("--- {level}.yaml\ninclude: [{next}.yaml, ./{next}.yaml]\n");
    }
    refused(&text, "uses files more than 50000 times");
}

#[test]
fn deep_nesting_is_refused() {
    refused(&format!("x-a: {}", "[".repeat(20_000)), "");
    let block: String = (0..2_000)
        .map(|depth| format!("{}a:\n", " ".repeat(depth)))
        .collect();
    refused(&format!("x-a:\n{block}"), "nested more than");
    refused(
        &format!(
            "services: {{web: {{image: '{}x{}'}}}}",
            "${A:-".repeat(500),
            "}".repeat(500)
        ),
        "nested more than",
    );
}

#[test]
fn an_alias_inside_of_its_own_anchor_is_refused() {
    refused("x-a: &a [*a]\nservices: {}", "");
}

#[test]
fn bytes_that_are_no_text_are_refused() {
    for (bytes, reason) in [
        (
            b"services: {}\nx-a: \xff\n".to_vec(),
            "line 2 is not valid UTF-8",
        ),
        (b"services: {}\nx-a: \"\0\"\n".to_vec(), "U+0000"),
        (vec![b' '; 17 * 1024 * 1024], "larger than 16 MiB"),
    ] {
        let mut files = MemoryFiles::new();
        files.insert("/work/shop/compose.yaml", bytes);
        let loaded = load(&request(), &files);
        assert!(
            loaded.diagnostics[0].message.contains(reason),
            "{:?}",
            loaded.diagnostics
        );
    }
}

#[test]
fn byte_order_marks_and_line_ends_of_other_systems_are_read() {
    let compose = "\u{feff}services:\r\n  web:\r\n    image: a:${TAG:?}\r\n";
    let narrow: fn(&str) -> Vec<u8> = |text| text.into();
    let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for encode in [narrow, wide] {
        let mut files = MemoryFiles::new();
        files.insert("/work/shop/compose.yaml", encode(compose));
        files.insert("/work/shop/.env", encode("\u{feff}TAG=1\r\n"));
        let project = load(&request(), &files).project.unwrap();
        assert_eq!(project.services["web"].image.as_deref(), Some("a:1"));
    }
}

#[test]
fn endless_chains_are_refused() {
    let mut fixture = String::from("--- compose.yaml\ninclude: [0.yaml]\nservices: {}\n");
    for index in 0..100 {
        fixture.push_str(&format!(
            "--- {index}.yaml\ninclude: [{}.yaml]\nservices: {{}}\n",
            index + 1
        ));
    }
    refused(&fixture, "the chain of `include` is longer than");
    let services: String = (0..100)
        .map(|i| format!("  s{i}: {{extends: s{}}}\n", i + 1))
        .collect();
    refused(
        &format!("services:\n{services}  s100: {{image: a}}\n"),
        "the chain of `extends` is longer than",
    );
}

#[test]
fn the_number_of_diagnostics_is_limited() {
    let keys: String = (0..5_000)
        .map(|index| format!("  wat{index}: 1\n"))
        .collect();
    let loaded = load_fixture(
        &format!("services:\n  web:\n    image: a\nvolumes:\n{keys}"),
        |_| {},
    );
    assert!(loaded.diagnostics.len() <= 101);
    assert!(loaded.project.is_none());
}

#[test]
fn port_ranges_are_bounded() {
    let ports = ["'0-65535'"; 3].join(", ");
    let text = format!(
        "services: {{web: {{image: a, ports: [{ports}, '1-65535/udp', '127.0.0.1::1-60000']}}}}"
    );
    refused(&text, "publishes more than");
}

#[test]
fn any_request_has_an_answer() {
    // Paths may be relative, and the working directory may be missing.
    let loaded = load(&LoadRequest::default(), &MemoryFiles::new());
    assert!(loaded.has_errors());
}
