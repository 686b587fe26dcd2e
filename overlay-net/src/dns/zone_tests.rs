//! Tests of names, addresses and views.

use super::*;

/// Reads names such as `web=10.1.0.2,10.1.0.3`. Host names are in brackets.
fn service(id: &str, text: &str) -> (String, Option<Names>) {
    let group = id.split_once('/').map(|(group, _)| group.to_owned());
    let mut names = Names {
        group,
        ..Names::default()
    };
    for word in text.split_whitespace() {
        let (name, ips) = word.split_once('=').unwrap();
        let ips = ips.split_terminator(',').map(|ip| ip.parse().unwrap());
        match name.strip_prefix('(') {
            Some(name) => names
                .host_names
                .insert(name.replace(')', ""), ips.collect()),
            None => names.names.insert(name.to_owned(), ips.collect()),
        };
    }
    (id.to_owned(), (!text.is_empty()).then_some(names))
}

fn directory() -> Directory {
    let mut directory = Directory::default();
    let web = "10.1.0.2,10.1.0.3,fd10::2";
    let front = format!("Web={web} tasks.web={web} idle= web.shop.orc.internal={web}");
    for (network, names, ip, name) in [
        ("front", front.as_str(), "10.1.0.2", "web.1.front"),
        ("back", "db=10.2.0.2 web=10.2.0.9", "10.2.0.2", "db"),
    ] {
        let (id, mut names) = service("all", names);
        names.as_mut().unwrap().reverse = [(ip.parse().unwrap(), name.to_owned())].into();
        directory.change_zone(network, [(id, names)].into());
    }
    let view = |networks: &[&str]| DnsView {
        networks: networks
            .iter()
            .map(|network| (*network).to_owned())
            .collect(),
        ..DnsView::default()
    };
    directory.set_view("one", Some(view(&["front"])));
    directory.set_view("both", Some(view(&["back", "front"])));
    let aliases = [("DataBase", "db"), ("web", "db"), ("lost", "nobody")];
    let aliases = aliases
        .map(|(name, other)| (name.to_owned(), other.to_owned()))
        .into();
    let own = DnsView {
        aliases,
        ..view(&["back"])
    };
    directory.set_view("own", Some(own));
    directory
}

fn parse(ips: &[&str]) -> Vec<IpAddr> {
    ips.iter().map(|ip| ip.parse().unwrap()).collect()
}

fn check(netns: &str, name: &str, kind: Kind, expect: Resolution) {
    assert_eq!(
        directory().look_up(netns, name, kind),
        expect,
        "{netns}: {name} {kind:?}"
    );
}

#[test]
fn names_have_the_addresses_of_the_kind_that_is_asked() {
    check(
        "one",
        "web",
        Kind::V4,
        Resolution::Addresses(parse(&["10.1.0.2", "10.1.0.3"])),
    );
    check(
        "one",
        "web",
        Kind::V6,
        Resolution::Addresses(parse(&["fd10::2"])),
    );
    check(
        "one",
        "web.shop.orc.internal",
        Kind::V6,
        Resolution::Addresses(parse(&["fd10::2"])),
    );
    check("one", "web", Kind::Other, Resolution::NoData);
    check("own", "db", Kind::V6, Resolution::NoData);
    check("one", "idle", Kind::V4, Resolution::Search);
}

#[test]
fn a_namespace_sees_its_own_networks_only() {
    check("one", "db", Kind::V4, Resolution::Search);
    check(
        "both",
        "db",
        Kind::V4,
        Resolution::Addresses(parse(&["10.2.0.2"])),
    );
    check(
        "both",
        "web",
        Kind::V4,
        Resolution::Addresses(parse(&["10.2.0.9", "10.1.0.2", "10.1.0.3"])),
    );
    check("gone", "web", Kind::V4, Resolution::Refused);
}

#[test]
fn aliases_stand_for_other_names() {
    for name in ["database", "web", "db"] {
        check(
            "own",
            name,
            Kind::V4,
            Resolution::Addresses(parse(&["10.2.0.2"])),
        );
    }
    check("own", "lost", Kind::V4, Resolution::Search);
    check("both", "database", Kind::V4, Resolution::Search);
}

#[test]
fn a_name_can_be_qualified_by_its_network() {
    check(
        "both",
        "web.front",
        Kind::V4,
        Resolution::Addresses(parse(&["10.1.0.2", "10.1.0.3"])),
    );
    check(
        "both",
        "web.back",
        Kind::V4,
        Resolution::Addresses(parse(&["10.2.0.9"])),
    );
    check(
        "both",
        "tasks.web.front",
        Kind::V6,
        Resolution::Addresses(parse(&["fd10::2"])),
    );
    check("one", "web.back", Kind::V4, Resolution::Forward);
    check("one", "nope.front", Kind::V4, Resolution::Forward);
    check("one", ".front", Kind::V4, Resolution::Forward);
}

#[test]
fn a_name_of_the_own_group_hides_the_same_name_of_others() {
    let mut directory = directory();
    let services = [
        service("shop/db", "Db=10.3.0.2 (front)=10.3.0.2 (cache)=10.3.0.2"),
        service("shop/cache", "cache="),
        service("blog/db", "db=10.3.0.3 (front)=10.3.0.3"),
        service("blog/cache", "cache=10.3.0.4"),
    ];
    directory.change_zone("shared", services.into());
    for (group, name, ips) in [
        (Some("shop"), "front", &["10.3.0.2"][..]),
        (None, "front", &["10.3.0.2", "10.3.0.3"]),
        (None, "cache", &["10.3.0.4"]),
        (Some("shop"), "db", &["10.3.0.2"]),
        (Some("shop"), "db.shared", &["10.3.0.2"]),
        (Some("shop"), "cache", &[]),
        (Some("blog"), "db", &["10.3.0.3"]),
        (Some("other"), "db", &["10.3.0.2", "10.3.0.3"]),
        (None, "db", &["10.3.0.2", "10.3.0.3"]),
    ] {
        let expect = match ips {
            [] => Resolution::NxDomain,
            ips => Resolution::Addresses(parse(ips)),
        };
        let group = group.map(str::to_owned);
        let view = DnsView {
            networks: vec!["shared".into()],
            group,
            ..DnsView::default()
        };
        directory.set_view("x", Some(view.clone()));
        assert_eq!(
            directory.look_up("x", name, Kind::V4),
            expect,
            "{view:?}: {name}"
        );
    }
}

#[test]
fn a_change_replaces_the_names_of_its_services_and_leaves_nothing_behind() {
    let mut directory = directory();
    let found = |ips| Resolution::Addresses(parse(ips));
    for (id, names, expect) in [
        ("a", "(www)=10.1.0.7", found(&["10.1.0.7"])),
        ("b", "www=10.1.0.8", found(&["10.1.0.8"])),
        ("a", "WWW=10.1.0.7", found(&["10.1.0.7", "10.1.0.8"])),
        ("b", "other=10.1.0.8", found(&["10.1.0.7"])),
        ("a", "", Resolution::Search),
        ("all", "", Resolution::Search),
    ] {
        directory.change_zone("front", [service(id, names)].into());
        assert_eq!(
            directory.look_up("one", "www", Kind::V4),
            expect,
            "{id}: {names}"
        );
    }
    assert!(directory.zones["front"].owners.keys().eq(["other"]));
    directory.change_zone("front", [service("b", "")].into());
    assert!(directory.zones.keys().eq(["back"]));
}

#[test]
fn an_isolated_namespace_gets_no_answers_about_foreign_names() {
    let mut directory = directory();
    let view = DnsView {
        networks: vec!["front".into()],
        isolated: true,
        ..DnsView::default()
    };
    directory.set_view("closed", Some(view));
    let reverse = Kind::Reverse("192.0.2.1".parse().unwrap());
    for (name, kind) in [
        ("example.com", Kind::V4),
        ("word", Kind::V4),
        ("a.b.example.com", Kind::Other),
        ("", reverse),
    ] {
        assert_eq!(
            directory.look_up("closed", name, kind),
            Resolution::NxDomain,
            "{name}"
        );
    }
    let own = Resolution::Addresses(parse(&["fd10::2"]));
    assert_eq!(directory.look_up("closed", "web", Kind::V6), own);
}

#[test]
fn names_of_the_engine_are_not_forwarded() {
    for name in ["tasks.nope", "orc.internal", "a.b.orc.internal"] {
        check("one", name, Kind::V4, Resolution::NxDomain);
    }
    for name in ["example.com", "notorc.internal", "tasks.example.com", ""] {
        check("one", name, Kind::V4, Resolution::Forward);
    }
}

#[test]
fn addresses_have_names() {
    let reverse = |ip: &str| Kind::Reverse(ip.parse().unwrap());
    check(
        "one",
        "",
        reverse("10.1.0.2"),
        Resolution::Name("web.1.front".into()),
    );
    check("one", "", reverse("10.2.0.2"), Resolution::NxDomain);
    check("one", "", reverse("192.0.2.1"), Resolution::Forward);
}

#[test]
fn a_name_in_an_encrypted_network_leads_only_through_it() {
    let mut directory = directory();
    let view = DnsView {
        networks: vec!["front".into(), "back".into()],
        encrypted: vec!["back".into()],
        ..DnsView::default()
    };
    directory.set_view("x", Some(view));
    assert_eq!(
        directory.look_up("x", "web", Kind::V4),
        Resolution::Addresses(parse(&["10.2.0.9"]))
    );
}

#[test]
fn other_groups_resolve_only_the_qualified_names_of_a_private_service() {
    let mut directory = Directory::default();
    let (id, mut preview) = service(
        "shop-a/web",
        "web=10.1.0.9 web.shop-a=10.1.0.9 (api)=10.1.0.9",
    );
    preview.as_mut().unwrap().is_private = true;
    directory.change_zone(
        "shared",
        [(id, preview), service("shop/web", "web=10.1.0.2")].into(),
    );
    for (group, name, expect) in [
        ("gateway", "web", Some("10.1.0.2")),
        ("gateway", "api", None),
        ("gateway", "web.shop-a", Some("10.1.0.9")),
        ("shop-a", "web", Some("10.1.0.9")),
        ("shop-a", "api", Some("10.1.0.9")),
    ] {
        let view = DnsView {
            networks: vec!["shared".to_owned()],
            group: Some(group.to_owned()),
            ..DnsView::default()
        };
        directory.set_view("asker", Some(view));
        let expect = expect.map_or(Resolution::Search, |ip| Resolution::Addresses(parse(&[ip])));
        assert_eq!(
            directory.look_up("asker", name, Kind::V4),
            expect,
            "{group}: {name}"
        );
    }
}
