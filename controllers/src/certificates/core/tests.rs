//! Tests the times of orders, and the explanations of their failures.

use super::*;

const DAY: u64 = 24 * HOUR_MS;
const DIRECTORY: &str = "https://authority.test";

fn certified(life: u64) -> Certificate {
    issued(
        "0123456789abcdef".to_owned(),
        DIRECTORY,
        Timestamp(DAY),
        Timestamp(DAY + life),
    )
}

fn next_order(record: &Certificate, directory: &str) -> Timestamp {
    work(record, true, directory)[0].0
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_or_for_another_authority() {
    assert_eq!(
        next_order(&certified(6 * DAY), DIRECTORY),
        Timestamp(4 * DAY)
    );
    let record = certified(90 * DAY);
    assert_eq!(next_order(&record, DIRECTORY), Timestamp(61 * DAY));
    assert_eq!(next_order(&record, "https://other.test"), Timestamp(0));
    assert_eq!(
        work(&record, false, DIRECTORY),
        [(Timestamp(91 * DAY), Work::Forget)]
    );
}

#[test]
fn no_hour_has_five_attempts_whatever_users_and_leaders_do() {
    for start in [
        Certificate::default(),
        certified(90 * DAY),
        certified(60_000),
    ] {
        for is_impatient in [false, true] {
            let (mut record, mut times) = (start.clone(), vec![]);
            for _ in 0..40 {
                let now = next_order(&record, DIRECTORY)
                    .max(times.last().copied().unwrap_or(Timestamp(1)));
                times.push(now);
                // The leader dies before it learns the result.
                begin(&mut record, now);
                assert!(work(&record, false, DIRECTORY)[0].0 >= now.plus_ms(HOUR_MS));
                if is_impatient {
                    record.retry_at = Timestamp(0);
                }
            }
            assert!(
                times
                    .windows(5)
                    .all(|five| five[4].ms_since(five[0]) >= HOUR_MS)
            );
            assert!(
                times
                    .windows(2)
                    .all(|two| two[1].ms_since(two[0]) <= LONGEST_PAUSE_MS)
            );
        }
    }
}

#[test]
fn a_rate_limit_lasts_as_long_as_the_authority_says() {
    for (kind, retry_after, expect) in [
        ("rateLimited", Some(DAY), DAY),
        ("rateLimited", None, HOUR_MS),
        ("rateLimited", Some(u64::MAX), 7 * DAY),
        ("connection", Some(DAY), FIRST_PAUSE_MS),
    ] {
        let mut record = Certificate::default();
        begin(&mut record, Timestamp(0));
        fail(
            &mut record,
            &refusal(kind, "a\nb", retry_after),
            Timestamp(0),
        );
        assert_eq!(next_order(&record, DIRECTORY), Timestamp(expect), "{kind}");
        assert!(record.error.ends_with(": a b"));
    }
}

#[test]
fn advice_counts_within_bounds() {
    let own = certified(90 * DAY).issued.unwrap();
    for (window, expect) in [
        ((50 * DAY, 52 * DAY), 50 * DAY..52 * DAY),
        ((0, 1), DAY + HOUR_MS..DAY + HOUR_MS + 1),
        ((99 * DAY, 98 * DAY), 76 * DAY..76 * DAY + 1),
    ] {
        assert!(
            expect.contains(&advised(&own, Timestamp(window.0), Timestamp(window.1)).0),
            "{window:?}"
        );
    }
}

#[test]
fn names_that_cannot_get_a_certificate_get_no_order() {
    for (host, settings, expect) in [
        ("shop.example.org", "{}", None),
        ("shop.test", "{}", Some("no public")),
        ("nas", "{}", Some("no public")),
        ("shop.test", r#"{"directory": "https://a"}"#, None),
        ("*.example.org", "{}", Some("a wildcard")),
        ("*.example.org", r#"{"dns_program": "/a"}"#, None),
        (
            "*.example.org",
            r#"{"dns_program": "/a", "dns_domains": ["ample.org"]}"#,
            Some("a wildcard"),
        ),
    ] {
        let found = obstacle(host, &serde_json::from_str(settings).unwrap());
        assert_eq!(
            found
                .zip(expect)
                .map(|(found, expect)| &found[..expect.len()])
                .or(found),
            expect,
            "{host}"
        );
    }
}

#[test]
fn only_a_foreign_ipv6_address_is_suspicious() {
    let [v4, own, other] =
        ["192.0.2.1", "2001:db8::1", "2001:db8::2"].map(|text| text.parse().unwrap());
    assert_eq!(stray_address(&[v4, own], &[own]), None);
    assert!(
        stray_address(&[v4, other], &[own])
            .unwrap()
            .contains("AAAA record 2001:db8::2")
    );
}

#[test]
fn previews_count_open_orders_and_the_certificates_of_the_last_week() {
    let mut open = Certificate::default();
    begin(&mut open, Timestamp(DAY));
    let mut records = vec![certified(90 * DAY); PREVIEW_BUDGET - 1];
    records.push(Certificate::default());
    let waits = |records: &[Certificate], day| {
        preview_obstacle(records.iter(), Timestamp(day * DAY)).is_some()
    };
    assert!(!waits(&records, 1));
    records.push(open);
    assert!(waits(&records, 7) && !waits(&records, 8));
}
