//! The forms of `x-routes`, and the messages for their mistakes.

use serde_json::json;

use super::*;

fn read(entry: Value, expose: &[&str]) -> Result<Route, String> {
    let service: Service =
        serde_json::from_value(json!({ROUTES: [entry], "expose": expose})).unwrap();
    service
        .routes()
        .map(|mut all| all.remove(0))
        .map_err(|error| error.to_string())
}

#[test]
fn a_route_has_a_host_a_path_and_a_port() {
    for (entry, expose, expect) in [
        (
            json!("Shop.Example.org.:8000"),
            &[][..],
            ("shop.example.org", 8000),
        ),
        (json!("*.a.test:1/api/v1/"), &[], ("*.a.test/api/v1", 1)),
        (json!("a.test/"), &[], ("a.test", 80)),
        (json!("a.test"), &["3000/tcp", "3000"], ("a.test", 3000)),
        (
            json!({"host": "a.test", "path": "/b", "port": "9"}),
            &["1", "2"],
            ("a.test/b", 9),
        ),
        (
            json!({"host": "a.test", "redirect": "https://b.test/c"}),
            &["1", "2"],
            ("a.test", 0),
        ),
        (
            json!({"host": "a.test", "exact": true}),
            &[],
            ("=a.test/", 80),
        ),
        (
            json!({"host": "a.test", "path": "/b", "exact": true, "redirect": "/b/"}),
            &[],
            ("=a.test/b", 0),
        ),
    ] {
        let route = read(entry, expose).unwrap();
        assert_eq!((route.id().as_str(), route.port), expect);
    }
    assert!(
        read(json!("a.test"), &["1", "2"])
            .unwrap_err()
            .contains("needs a port")
    );
}

#[test]
fn a_mistake_is_named_with_its_path() {
    for text in [
        "https://a.test",
        "a.test:0",
        "10.0.0.1:80",
        "a.*.test",
        "bücher.test",
        "a..test",
        "a.test/*",
        "a.test/../b",
        "a.test//b",
        "a.test/%41",
    ] {
        assert!(
            read(json!(text), &[])
                .unwrap_err()
                .starts_with("`x-routes.0` must be"),
            "{text}"
        );
    }
    for (entry, advice) in [
        (json!("https://a.test"), "remove `https://`"),
        (json!({"host": "http://a.test"}), "remove `http://`"),
        (json!("10.0.0.11:80"), "with `ports` instead"),
        (json!("a..test"), "or a mapping"),
    ] {
        let error = read(entry, &[]).unwrap_err();
        assert!(error.contains(advice), "{error}");
    }
    for (mut entry, expect) in [
        (json!({"prot": 1}), "prot` is unknown"),
        (json!({"path": "admin"}), "path` must be"),
        (json!({"allow": "10.0.0.0/8"}), "allow` must be a list; put"),
        (
            json!({"redirect": "https://A.test/"}),
            "redirect` points to the route itself",
        ),
        (
            json!({"protocol": "grpc"}),
            "protocol` must be `http`, `https` or `h2c`",
        ),
        (json!({"share": 5}), "share` must be a percentage"),
        (json!({"share": "101%"}), "share` must be a percentage"),
        (
            json!({"share": "5%", "allow": []}),
            "allow` belongs to the route without `share`",
        ),
        (json!({"redirect": "b.test?c"}), "redirect` must be"),
        (
            json!({"redirect": "b.test", "port": 1}),
            "port` has no effect",
        ),
        (json!({"allow": "10.0.0.0/8"}), "allow` must be a list"),
        (json!({"allow": null}), "allow` must be a list"),
        (
            json!({"allow": ["::1", "10/8"]}),
            "allow.1` must be an address",
        ),
        (json!({"auth": null}), "auth` must be a mapping"),
        (json!({"auth": {}}), "auth.forward` is missing"),
        (
            json!({"auth": {"forward": "sso/verify"}}),
            "auth.forward` must be",
        ),
        (
            json!({"auth": {"basic": "a", "forward": "b:1"}}),
            "auth.forward` is unknown",
        ),
        (json!({"headers": {"X-A": "b"}}), "headers.X-A` is unknown"),
        (
            json!({"headers": {"request": {"Content-Length": 1}}}),
            "headers.request.Content-Length` is not",
        ),
        (
            json!({"headers": {"response": {"A": "b\r\nC: d"}}}),
            "headers.response.A` must be one line",
        ),
    ] {
        entry["host"] = json!("a.test");
        let error = read(entry, &[]).unwrap_err();
        assert!(
            error.starts_with(&format!("`x-routes.0.{expect}")),
            "{error}"
        );
    }
}

#[test]
fn a_mistake_in_an_option_is_named_with_its_path() {
    for (mut entry, expect) in [
        (json!({"redirect": "/b"}), "redirect` must be"),
        (
            json!({"exact": true, "redirect": "//b.test"}),
            "redirect` must be",
        ),
        (
            json!({"exact": true, "redirect": "/"}),
            "redirect` points to",
        ),
        (json!({"tls": "no"}), "tls` must be"),
        (
            json!({"tls": false, "certificate": "a"}),
            "certificate` has no effect",
        ),
        (json!({"max_body_size": "-1"}), "max_body_size` must be"),
        (json!({"share": "5%", "sticky": true}), "sticky` belongs to"),
        (json!({"cors": {}}), "cors.origins` must list"),
        (
            json!({"cors": {"origins": ["b.test"]}}),
            "cors.origins.0` must be",
        ),
        (
            json!({"cors": {"origins": ["*"], "credentials": true}}),
            "cors.credentials` would",
        ),
    ] {
        entry["host"] = json!("a.test");
        let error = read(entry, &[]).unwrap_err();
        assert!(
            error.starts_with(&format!("`x-routes.0.{expect}")),
            "{error}"
        );
    }
}

#[test]
fn a_mistake_in_a_rate_limit_is_named_with_its_path() {
    for (limit, expect) in [
        (json!(10), "` must be a mapping"),
        (json!({}), ".requests` is missing"),
        (json!({"requests": 0}), ".requests` must be"),
        (json!({"requests": 1, "period": "1ms"}), ".period` must be"),
        (json!({"requests": 1, "burst": 0}), ".burst` must be"),
        (
            json!({"requests": 1, "period": "24h", "burst": 31}),
            ".burst` is more than",
        ),
    ] {
        let error = read(json!({"host": "a.test", "rate_limit": limit}), &[]).unwrap_err();
        let expect = format!("`x-routes.0.rate_limit{expect}");
        assert!(error.starts_with(&expect), "{error}");
    }
}

fn read_rewrite(rule: &Value) -> Result<Rewrite, String> {
    let mut route = read(json!({"host": "a.test", "rewrite": [rule]}), &[])?;
    let rewrite = route.rewrites.remove(0);
    let checked = rewrite.check_pattern(0, 0);
    checked.map(|()| rewrite).map_err(|error| error.to_string())
}

#[test]
fn a_rewrite_refers_to_groups_by_one_digit() {
    for (rule, to, status) in [
        (
            json!({"from": "(a)", "to": "/$1st?b=$10"}),
            "/${1}st?b=${1}0",
            None,
        ),
        (
            json!({"from": "(a)", "redirect": "/${1}$0"}),
            "/${1}${0}",
            Some(308),
        ),
        (
            json!({"from": "a", "redirect": "http://b.test:81/#c", "status": 302}),
            "http://b.test:81/#c",
            Some(302),
        ),
    ] {
        let rewrite = read_rewrite(&rule).unwrap();
        assert_eq!((rewrite.to.as_str(), rewrite.redirect_status), (to, status));
    }
}

#[test]
fn a_mistake_in_a_rewrite_is_named_with_its_path() {
    for (mut rule, pattern, expect) in [
        (json!({}), "a", "` needs either"),
        (json!({"to": "/", "redirect": "/"}), "a", "` needs either"),
        (json!({"to": "/", "status": 301}), "a", ".status` needs"),
        (
            json!({"redirect": "/", "status": 200}),
            "a",
            ".status` must",
        ),
        (json!({"to": "$1"}), "(a)", ".to` must be"),
        (json!({"to": "/a b"}), "a", ".to` must be"),
        (json!({"to": "/"}), "^https://a.test/", ".from` is matched"),
        (json!({"to": "/"}), "^/café", ".from` needs percent-escapes"),
        (json!({"to": "/$name"}), "a", ".to` must be"),
        (json!({"to": "https://b.test/"}), "a", ".to` must be"),
        (
            json!({"redirect": "https://b.test$1"}),
            "(a)",
            ".redirect` must",
        ),
        (json!({"redirect": "//b.test"}), "a", ".redirect` must"),
        (
            json!({"to": "/$2"}),
            "(a)",
            ".from` has no capture group for `$2`",
        ),
        (
            json!({"to": "/"}),
            "(a",
            ".from` is not a valid regular expression: unclosed group",
        ),
        (json!({"to": "/"}), "(a{999}){999}", ".from` is not a valid"),
    ] {
        rule["from"] = json!(pattern);
        let error = read_rewrite(&rule).unwrap_err();
        let expect = format!("`x-routes.0.rewrite.0{expect}");
        assert!(error.starts_with(&expect), "{error}");
    }
}

#[test]
fn origins_get_the_form_in_which_browsers_send_them() {
    let cors = json!({"origins": ["HTTPS://B.test:443/", "http://localhost:3000"]});
    let route = read(json!({"host": "a.test", "cors": cors}), &[]).unwrap();
    assert_eq!(
        route.cors.unwrap().origins,
        ["https://b.test", "http://localhost:3000"]
    );
}

#[test]
fn fuzz_routes_have_plain_hosts_and_paths() {
    crate::fuzz::text(&["shop.example.org:8000/a/b", "*.a.test"], |text| {
        let id = read(json!(text), &[])
            .map(|route| route.id())
            .unwrap_or_default();
        assert!(id.bytes().all(|byte| byte.is_ascii_graphic()) && !id.contains("//"));
    });
}
