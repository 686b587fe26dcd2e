//! The `#[test]` of the crate `skip`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Declares a test that a helper can skip. An `async` one runs on tokio.
#[proc_macro_attribute]
pub fn test(_: TokenStream, function: TokenStream) -> TokenStream {
    let code = |text: &str| text.parse::<TokenStream>().expect("valid Rust");
    let wrap = |delimiter, mut start: TokenStream, inner| {
        start.extend([TokenTree::from(Group::new(delimiter, inner))]);
        start
    };
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let mut closure = code("||");
    let mut body = TokenStream::from_iter(signature.pop());
    if let Some(place) = signature
        .iter()
        .position(|token| token.to_string() == "async")
    {
        let future = TokenStream::from_iter([signature.remove(place).into(), body]);
        let runtime =
            "::tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()";
        body = wrap(
            Delimiter::Parenthesis,
            code(&format!("{runtime}.block_on")),
            future,
        );
    }
    closure.extend(body);
    let mut test = code("#[::core::prelude::v1::test]");
    test.extend(signature);
    let body = wrap(Delimiter::Parenthesis, code("::skip::run"), closure);
    wrap(Delimiter::Brace, test, body)
}
