//! The secret that opens a console without SASL and without a password, and the link that carries it.

use millstream_auth::BasicAuth;
use millstream_auth::sasl::random_bytes;

const DIGITS: usize = 32;

/// 128 random bits in hex, which no terminal takes for the end of a link.
#[derive(Clone)]
pub struct Token(String);

impl Token {
    /// By this variable `cluster dev` gives its nodes one token, which outlasts their restarts.
    pub const VARIABLE: &str = "MILLSTREAM_CONSOLE_TOKEN";

    /// A new one.
    pub fn random() -> Token {
        Token(format!("{:0DIGITS$x}", u128::from_ne_bytes(random_bytes())))
    }

    pub(crate) fn of_this_process() -> Token {
        let is_valid =
            |text: &String| text.len() == DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit());
        let inherited = std::env::var(Token::VARIABLE).ok().filter(is_valid);
        inherited.map_or_else(Token::random, Token)
    }

    /// The secret itself.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The token is in the fragment, which a browser sends to no server, not even in `Referer`.
    pub fn link(&self, origin: &str) -> String {
        format!("{origin}/console/#token={}", self.0)
    }

    pub(crate) fn accepts(&self, given: &str) -> bool {
        is_same_secret(&self.0, given)
    }
}

/// The time taken does not tell how close a guess is.
pub(crate) fn is_same_secret(secret: &str, given: &str) -> bool {
    BasicAuth::new("", secret).accepts(&BasicAuth::new("", given).header())
}
