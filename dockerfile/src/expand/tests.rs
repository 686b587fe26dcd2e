//! Tests of [`super`].

use super::*;

fn variables() -> BTreeMap<String, String> {
    let pairs = [
        ("a", "1"),
        ("empty", ""),
        ("path", "/usr/lib/x.tar.gz"),
        ("stars", "*a*?"),
    ];
    BTreeMap::from(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

#[test]
fn words_are_expanded_as_in_a_shell() {
    let check = |word, expect: &str| {
        assert_eq!(
            expand(word, '\\', &variables()).unwrap().text,
            expect,
            "{word}"
        )
    };
    check("x$a-${a}y", "x1-1y");
    check("'$a' \"$a\" \\$a", "$a 1 $a");
    check(r#""a\"b\c\\""#, r#"a"b\c\"#);
    check("$", "$");
    check("a$ b", "a$ b");
    check("${a:-x}${empty:-x}${empty-x}${n-x}", "1xx");
    check("${a:+y}${empty+y}${empty:+y}${n:+y}", "yy");
    check("${n:-${a:-x}}${n:-\"}\"}", "1}");
    check(
        "${path#*/}|${path##*/}|${path%.*}|${path%%.*}",
        "usr/lib/x.tar.gz|x.tar.gz|/usr/lib/x.tar|/usr/lib/x",
    );
    check(
        "${path/lib/bin}|${path//./-}|${path/x.*}",
        "/usr/bin/x.tar.gz|/usr/lib/x-tar-gz|/usr/lib/",
    );
    check("a$$b|$10|$1x|$äb.c|a\\", "ab||x|.c|a");
    check(
        r"${path//\//-}|${stars#\*}|${stars//\*/+}|${stars/\?/}",
        "-usr-lib-x.tar.gz|a*?|+a+?|*a*",
    );
    check("${empty//*/x}|${a//$empty/-}|${empty/?/x}", "x|-1-|");
    check("${path/${n:-lib}/${a}}", "/usr/1/x.tar.gz");
}

#[test]
fn mistakes_are_explained() {
    let check = |word, expect: &str| {
        assert_eq!(
            expand(word, '\\', &variables()).unwrap_err(),
            expect,
            "{word}"
        )
    };
    check("${n:?give it}", "variable `n`: give it");
    check("${n?}", "variable `n`: is not set");
    check("'a", "a single quote is not closed");
    check("\"a", "a double quote is not closed");
    check("${a", "`${a` has no `}`");
    check("${a:-x", "a `${` has no `}`");
    check("${}", "`${` needs the name of a variable");
    assert!(expand(&"${n:-".repeat(10_000), '\\', &variables()).is_err());
}

#[test]
fn undefined_variables_are_reported() {
    let undefined = |word| {
        expand(word, '\\', &variables())
            .unwrap()
            .undefined
            .into_iter()
            .collect::<Vec<_>>()
    };
    assert_eq!(undefined("$n ${m}"), ["m", "n"]);
    assert_eq!(undefined("${n:-x} ${a:-$m} '$n'"), [""; 0]);
}

#[test]
fn quotes_are_text_in_heredocs() {
    let expanded = expand_text("\"$a\" '$a' \\$a \\n", '\\', &variables()).unwrap();
    assert_eq!(expanded.text, "\"1\" '1' $a \\n");
}
