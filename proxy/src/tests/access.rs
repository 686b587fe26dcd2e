//! Tests what a service learns about its clients, and which clients reach it.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::support::*;

const CLAIMS: &str = "GET /|x-forwarded-for: 192.0.2.7|x-forwarded-host: claimed|x-real-ip: claimed\
    |forwarded: for=claimed|x_forwarded_for: variant";

async fn trust_the_test(proxy: &mut Proxy) {
    proxy.table.settings.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    proxy.apply().await;
}

#[tokio::test]
async fn only_a_trusted_proxy_can_speak_for_a_client() {
    let mut proxy = Proxy::to(echo("app"), LIMITS).await;
    let expect = [
        "> x-forwarded-for: 127.0.0.1\n",
        "> x-real-ip: 127.0.0.1\n",
        "> x-forwarded-host: app.localhost\n",
        "> x-forwarded-proto: http\n",
        "!claimed",
        "!variant",
    ];
    assert_has(&proxy.ask(CLAIMS).await, &expect);
    let hiding = "GET /|connection: x-forwarded-for, x-real-ip, host";
    assert_has(&proxy.ask(hiding).await, &expect);
    trust_the_test(&mut proxy).await;
    let expect = [
        "> x-forwarded-for: 192.0.2.7, 127.0.0.1\n",
        "> x-real-ip: 192.0.2.7\n",
        "> x-forwarded-host: claimed\n",
        "> forwarded: for=claimed\n",
        "!variant",
    ];
    assert_has(&proxy.ask(CLAIMS).await, &expect);
}

#[tokio::test]
async fn an_address_list_holds_for_every_spelling_of_its_path() {
    let port = echo("app");
    let mut proxy = Proxy::to(port, LIMITS).await;
    let admin = json!({"path": "/admin", "allow": ["192.0.2.0/24"], "action": to(port, "http1")});
    proxy.route("admin", admin).await;
    let listed = "GET /admin|x-forwarded-for: 192.0.2.7";
    for (request, status) in [
        (listed, " 403 "),
        ("GET //admin/", " 403 "),
        ("GET /a/../%61dmin", " 403 "),
        ("GET /Admin", " 400 "),
        ("GET /admin;a", " 400 "),
        ("GET /admin%2Fa", " 400 "),
        ("GET /a/..;/admin", " 400 "),
        ("GET /administer", " 200 "),
    ] {
        assert_has(&proxy.ask(request).await, &[status]);
    }
    trust_the_test(&mut proxy).await;
    assert_has(&proxy.ask(listed).await, &[" 200 "]);
}

#[tokio::test]
async fn a_password_works_until_the_table_changes_it() {
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let port = echo("app");
    let route = |password| {
        let hash = bcrypt::hash(password, 4).unwrap();
        json!({"auth": {"basic": {"ann": hash}}, "action": to(port, "http1")})
    };
    let with = |text| {
        format!(
            "GET /|authorization: Basic {}",
            BASE64_STANDARD.encode(text)
        )
    };
    let refused = [" 401 ", "www-authenticate: Basic"];
    proxy.route("app", route("old")).await;
    assert_has(&proxy.ask("GET /").await, &refused);
    assert_has(&proxy.ask(&with("ann:new")).await, &refused);
    let admitted = ["> x-forwarded-user: ann", "!authorization"];
    assert_has(&proxy.ask(&with("ann:old")).await, &admitted);
    proxy.route("app", route("new")).await;
    assert_has(&proxy.ask(&with("ann:old")).await, &refused);
    assert_has(&proxy.ask(&with("ann:new")).await, &admitted);
}

#[tokio::test]
async fn the_login_service_decides_and_names_the_user() {
    let (login, app) = (Service::new(), Service::new());
    let mut proxy = Proxy::to(echo("open"), LIMITS).await;
    let headers = ["Remote-User", "Remote-Groups"];
    let auth = json!({"forward": {"service": "web", "port": login.port, "path": "/verify", "headers": headers}});
    let route =
        json!({"path": "/in", "strip_path": true, "auth": auth, "action": to(app.port, "http1")});
    proxy.route("in", route).await;
    let forged =
        "remote-groups: forged|remote_user: forged|remote.user: forged|x-forwarded-uri: forged";
    assert_has(
        &proxy.ask(&format!("GET /|{forged}")).await,
        &["open got", "!forged"],
    );

    let text =
        format!("POST /in/./a?b|cookie: c|content-length: 4|connection: remote-user|{forged}");
    let (mut client, mut login) = (proxy.send(&text).await, login.accept().await);
    client.write("body").await;
    let question = [
        "GET /verify ",
        "method: POST",
        "uri: /in/a?b",
        "cookie: c",
        "!forged",
        "!length",
    ];
    assert_has(&login.head().await, &question);
    login
        .write("HTTP/1.1 204 \r\nremote-user: ann\r\nother: a\r\n\r\n")
        .await;
    let admitted = [
        "POST /a?b ",
        "remote-user: ann",
        "\nbody",
        "!forged",
        "!other",
    ];
    assert_has(&app.accept().await.answer().await, &admitted);
    assert_has(&client.message().await, &[" 200 "]);

    client.write(&request("GET /in")).await;
    login.head().await;
    login
        .write("HTTP/1.1 302 \r\nlocation: /login\r\ncontent-length: 2\r\n\r\nno")
        .await;
    assert_has(
        &client.message().await,
        &[" 302 ", "location: /login", "\nno"],
    );
}

#[tokio::test]
async fn the_login_service_sees_the_host_of_the_route_behind_a_trusted_proxy() {
    let login = Service::new();
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let auth =
        json!({"forward": {"service": "web", "port": login.port, "path": "/", "headers": []}});
    let route = json!({"auth": auth, "action": to(echo("app"), "http1")});
    proxy.route("app", route).await;
    trust_the_test(&mut proxy).await;
    let request = "GET http://APP.localhost:81/|x-forwarded-host: forged|forwarded: host=forged\
        |x-original-url: https://forged/|x_original_uri: /forged|x-forwarded-prefix: /forged\
        |x-rewrite-url: /forged|x-forwarded-port: forged\
        |x-forwarded-proto: https, forged|x-forwarded-user: forged|x-forwarded-for: 192.0.2.7";
    let _client = proxy.send(request).await;
    let question = [
        "x-forwarded-host: app.localhost:81",
        "x-forwarded-proto: https",
        "x-real-ip: 192.0.2.7",
        "!forged",
    ];
    assert_has(&login.accept().await.head().await, &question);
}

#[tokio::test]
async fn the_login_service_gets_proxy_credentials_and_can_renew_its_cookie() {
    let login = Service::new();
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let auth = json!({"forward": {"service": "web", "port": login.port, "path": "/", "headers": ["Set-Cookie"]}});
    proxy
        .route(
            "app",
            json!({"auth": auth, "action": to(echo("app"), "http1")}),
        )
        .await;
    let mut client = proxy.send("GET /|proxy-authorization: secret").await;
    let mut login = login.accept().await;
    assert_has(&login.head().await, &["proxy-authorization: secret"]);
    login
        .write("HTTP/1.1 204 \r\nset-cookie: a=1\r\nset-cookie: b=2\r\n\r\n")
        .await;
    let expect = [
        "app got",
        "\nset-cookie: a=1",
        "\nset-cookie: b=2",
        "!secret",
    ];
    assert_has(&client.message().await, &expect);
}

#[tokio::test]
async fn a_route_without_its_login_service_admits_no_request() {
    let mut proxy = Proxy::start(limited(crate::limits::Limits {
        hold: SHORT,
        ..LIMITS
    }))
    .await;
    let auth = json!({"forward": {"service": "missing", "port": 1, "path": "/", "headers": []}});
    let route = json!({"auth": auth, "action": to(echo("app"), "http1")});
    proxy.route("app", route).await;
    assert_has(&proxy.ask("GET /").await, &[" 503 "]);
}

/// Returns the options of a route with these rewrite rules.
fn rewriting(rules: &[(&str, &str)]) -> Value {
    let rule =
        |(from, to): &(&str, &str)| json!({"pattern": from, "to": to, "redirect_status": null});
    json!({"rewrites": Vec::from_iter(rules.iter().map(rule))})
}

#[tokio::test]
async fn an_address_list_holds_for_the_path_that_its_service_receives() {
    let (app, other) = (to(echo("app"), "http1"), to(echo("other"), "http1"));
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    trust_the_test(&mut proxy).await;
    let rules = rewriting(&[
        ("^/v1/(.*)", "/${1}"),
        ("^/old/(.*)", "/admin/${1}"),
        ("^/glued(.*)", "/admin/page${1}"),
        ("^/status$", "/admin/status"),
        ("^/icons/(.*)", "/admin/icons/${1}"),
    ]);
    let remote = rewriting(&[("^/remote/(.*)", "/admin/${1}")]);
    for (id, route) in [
        ("app", json!({"options": rules, "action": app})),
        (
            "admin",
            json!({"path": "/admin", "allow": ["192.0.2.0/24"], "action": app}),
        ),
        ("help", json!({"path": "/admin/help", "action": app})),
        (
            "keys",
            json!({"path": "/admin/icons/keys", "allow": [], "action": app}),
        ),
        (
            "api",
            json!({"path": "/api", "strip_path": true, "action": app}),
        ),
        (
            "other",
            json!({"path": "/other", "strip_path": true, "action": other}),
        ),
        (
            "remote",
            json!({"path": "/remote", "allow": ["127.0.0.1/32"], "options": remote, "action": app}),
        ),
    ] {
        assert_eq!(proxy.route(id, route).await, []);
    }
    for (request, expect) in [
        ("GET /v1/admin/x", " 403 "),
        ("GET /v1//%61dmin", " 403 "),
        ("GET /v1/Admin", " 400 "),
        ("GET /api/admin/x", " 403 "),
        ("GET /old/x", " 403 "),
        ("GET /gluedx", " 403 "),
        ("GET /icons/keys/x", " 403 "),
        (
            "GET /v1/admin/x|x-forwarded-for: 192.0.2.7",
            "app got GET /admin/x ",
        ),
        ("GET /v1/x", "app got GET /x "),
        ("GET /api/admin/help", "app got GET /admin/help "),
        ("GET /other/admin", "other got GET /admin "),
        // These rules name the paths that they expose.
        ("GET /status", "app got GET /admin/status "),
        ("GET /icons/x", "app got GET /admin/icons/x "),
        ("GET /remote/x", "app got GET /admin/x "),
    ] {
        assert_has(&proxy.ask(request).await, &[expect]);
    }
}

#[tokio::test]
async fn a_login_holds_for_the_path_that_its_service_receives() {
    let (login, app) = (Service::new(), to(echo("app"), "http1"));
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let password = || json!({"basic": {"ann": bcrypt::hash("secret", 4).unwrap()}});
    let sso =
        json!({"forward": {"service": "web", "port": login.port, "path": "/", "headers": []}});
    for (id, route) in [
        (
            "admin",
            json!({"path": "/admin", "auth": password(), "action": app}),
        ),
        ("team", json!({"path": "/team", "auth": sso, "action": app})),
        (
            "v1",
            json!({"path": "/v1", "strip_path": true, "action": app}),
        ),
        (
            "v2",
            json!({"path": "/v2", "strip_path": true, "auth": password(), "action": app}),
        ),
    ] {
        assert_eq!(proxy.route(id, route).await, []);
    }
    assert_has(&proxy.ask("GET /v1/admin").await, &[" 401 "]);
    let credentials = BASE64_STANDARD.encode("ann:secret");
    for path in ["/v1/admin", "/v2/admin"] {
        let request = format!("GET {path}|authorization: Basic {credentials}");
        let admitted = ["> x-forwarded-user: ann", "!authorization"];
        assert_has(&proxy.ask(&request).await, &admitted);
    }

    let mut client = proxy.send("GET /v1/team/x?q").await;
    let mut login = login.accept().await;
    assert_has(&login.head().await, &["x-forwarded-uri: /team/x?q"]);
    login
        .write("HTTP/1.1 302 \r\ncontent-length: 0\r\n\r\n")
        .await;
    assert_has(&client.message().await, &[" 302 "]);
}

#[tokio::test]
async fn a_mapped_path_meets_a_rate_limit_unless_its_route_has_its_own() {
    let app = to(echo("app"), "http1");
    let mut proxy = Proxy::start(limited(LIMITS)).await;
    let limit = |burst: u32| {
        let period = json!({"secs": 3_600, "nanos": 0});
        json!({"rate_limit": {"requests": 1, "period": period, "burst": burst}})
    };
    let capital = rewriting(&[("^/admin/(.*)", "/Admin/${1}")]);
    for (id, route) in [
        ("app", json!({"options": limit(1), "action": app})),
        (
            "api",
            json!({"path": "/api", "strip_path": true, "options": limit(9), "action": app}),
        ),
        (
            "open",
            json!({"path": "/open", "strip_path": true, "action": app}),
        ),
        (
            "admin",
            json!({"path": "/admin", "allow": ["127.0.0.1/32"], "options": capital, "action": app}),
        ),
    ] {
        assert_eq!(proxy.route(id, route).await, []);
    }
    for (request, expect) in [
        ("GET /api/x", "app got GET /x "),
        ("GET /api/x", "app got GET /x "),
        ("GET /open/x", "app got GET /x "),
        ("GET /open/x", " 429 "),
        ("GET /admin/x", "app got GET /Admin/x "),
    ] {
        assert_has(&proxy.ask(request).await, &[expect]);
    }
}
