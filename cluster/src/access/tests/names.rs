//! The names and patterns in roles.

use crate::access::*;

#[test]
fn a_pattern_matches_whole_names_of_projects() {
    for (pattern, name, expect) in [
        ("shop", "shop", true),
        ("shop", "shop2", false),
        ("shop*", "shop", true),
        ("shop*", "shop-staging", true),
        ("shop*", "myshop", false),
        ("*-staging", "shop-staging", true),
        ("a*b*a", "aba", true),
        ("a*a", "a", false),
        ("*", "orc.routes", false),
        ("*", "", false),
        ("shop*", "shop-VERIFY", false),
    ] {
        let user = User {
            roles: [(pattern.to_owned(), Role::Read)].into(),
            ..User::default()
        };
        let role = user.role_on(&StackName(name.to_owned()));
        assert_eq!(role.is_some(), expect, "{pattern} {name}");
    }
}
