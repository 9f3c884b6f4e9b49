//! Splits the text of a template into tokens. Source: the documentation of Go's `text/template`, and the behaviour of
//! its lexer for invalid texts, which determines errors.

use std::sync::LazyLock;

use model::quote::{Quoted, is_print};
use regexp::Regexp;

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An error, whose text the token contains. Only [`Kind::End`] follows.
    Error,
    End,
    /// Text outside of actions.
    Text,
    /// `{{`
    Open,
    /// `}}`
    Close,
    Space,
    Bool,
    Character,
    Complex,
    Number,
    /// A text in double quotes.
    Quoted,
    /// A text in backquotes.
    Raw,
    /// `.name`
    Field,
    Identifier,
    /// `$name`
    Variable,
    /// `=`
    Assign,
    /// `:=`
    Declare,
    Pipe,
    LeftParen,
    RightParen,
    /// Any other printable ASCII character.
    Other,
    Dot,
    Nil,
    Keyword(Keyword),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keyword {
    Block,
    Break,
    Continue,
    Define,
    Else,
    End,
    If,
    Range,
    Template,
    With,
}

/// A token with its offset.
#[derive(Clone, Debug)]
pub(crate) struct Token<'t> {
    pub(crate) kind: Kind,
    pub(crate) at: usize,
    pub(crate) text: &'t str,
    /// The error text of [`Kind::Error`].
    error: Option<Box<str>>,
}

impl Token<'_> {
    /// The token as Go prints it in errors.
    pub(crate) fn shown(&self) -> String {
        const CHARS_MAX: usize = 10;
        match self.kind {
            Kind::End => "EOF".to_owned(),
            Kind::Error => self.error.as_deref().unwrap_or_default().to_owned(),
            Kind::Dot | Kind::Nil | Kind::Keyword(_) => format!("<{}>", self.text),
            _ if self.text.len() > CHARS_MAX => {
                let start: String = self.text.chars().take(CHARS_MAX).collect();
                format!("{}...", Quoted(start.as_bytes()))
            }
            _ => Quoted(self.text.as_bytes()).to_string(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Lexer<'t> {
    text: &'t str,
    /// Offset of the next token.
    at: usize,
    in_action: bool,
    open_parens: usize,
    /// After an error, all further tokens are [`Kind::End`] at the same offset.
    failed: bool,
}

const OPEN: &str = "{{";
const CLOSE: &str = "}}";
const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

impl<'t> Lexer<'t> {
    pub(crate) fn new(text: &'t str) -> Lexer<'t> {
        Lexer { text, at: 0, in_action: false, open_parens: 0, failed: false }
    }

    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    /// Creates a token from the next `len` bytes.
    fn token(&mut self, kind: Kind, len: usize) -> Token<'t> {
        let token = Token { kind, at: self.at, text: &self.rest()[..len], error: None };
        self.at += len;
        token
    }

    fn error(&mut self, message: String) -> Token<'t> {
        self.failed = true;
        Token { kind: Kind::Error, at: self.at, text: "", error: Some(message.into()) }
    }

    /// Returns the next token. At the end of the text, returns [`Kind::End`] repeatedly.
    pub(crate) fn next_token(&mut self) -> Token<'t> {
        if self.failed {
            return Token { kind: Kind::End, at: self.at, text: "", error: None };
        }
        if self.in_action { self.action() } else { self.plain() }
    }

    /// Reads text outside of actions. Skips comments.
    fn plain(&mut self) -> Token<'t> {
        loop {
            let rest = self.rest();
            let Some(open) = rest.find(OPEN) else {
                let kind = if rest.is_empty() { Kind::End } else { Kind::Text };
                return self.token(kind, rest.len());
            };
            let inside = &rest[open + OPEN.len()..];
            let trims = trims_left(inside);
            let text = if trims { rest[..open].trim_end_matches(SPACES) } else { &rest[..open] };
            if !text.is_empty() {
                let token = self.token(Kind::Text, text.len());
                self.at += open - text.len();
                return token;
            }
            self.at += open;
            let inside = if trims { &inside[2..] } else { inside };
            if !inside.starts_with("/*") {
                let token = self.token(Kind::Open, OPEN.len());
                self.at = self.text.len() - inside.len();
                self.in_action = true;
                self.open_parens = 0;
                return token;
            }
            self.at = self.text.len() - inside.len();
            if let Err(error) = self.skip_comment() {
                return self.error(error.to_owned());
            }
        }
    }

    fn skip_comment(&mut self) -> Result<(), &'static str> {
        let end = self.rest()[2..].find("*/").ok_or("unclosed comment")? + 4;
        let (len, trims) = close(&self.rest()[end..]).ok_or("comment ends before closing delimiter")?;
        self.at += end + len;
        if trims {
            self.skip_spaces();
        }
        Ok(())
    }

    fn skip_spaces(&mut self) {
        self.at = self.text.len() - self.rest().trim_start_matches(SPACES).len();
    }

    /// Reads a token within an action.
    fn action(&mut self) -> Token<'t> {
        let rest = self.rest();
        if let Some((len, trims)) = close(rest) {
            if self.open_parens > 0 {
                return self.error("unclosed left paren".to_owned());
            }
            self.at += len - CLOSE.len();
            let token = self.token(Kind::Close, CLOSE.len());
            if trims {
                self.skip_spaces();
            }
            self.in_action = false;
            return token;
        }
        let Some(first) = rest.chars().next() else { return self.error("unclosed action".to_owned()) };
        match first {
            c if SPACES.contains(&c) => {
                let len = rest.len() - rest.trim_start_matches(SPACES).len();
                // The last space can belong to the end of the action.
                let len = if len > 1 && close(&rest[len - 1..]).is_some() { len - 1 } else { len };
                self.token(Kind::Space, len)
            }
            '=' => self.token(Kind::Assign, 1),
            ':' if rest.starts_with(":=") => self.token(Kind::Declare, 2),
            ':' => self.error("expected :=".to_owned()),
            '|' => self.token(Kind::Pipe, 1),
            '"' => self.quoted('"', Kind::Quoted, "unterminated quoted string"),
            '\'' => self.quoted('\'', Kind::Character, "unterminated character constant"),
            '`' => match rest[1..].find('`') {
                Some(end) => self.token(Kind::Raw, end + 2),
                None => self.error("unterminated raw quoted string".to_owned()),
            },
            '$' => self.name(Kind::Variable),
            '.' if !rest[1..].starts_with(|c: char| c.is_ascii_digit()) && rest.len() > 1 => self.name(Kind::Field),
            '.' | '+' | '-' | '0'..='9' => self.number(),
            c if is_alphanumeric(c) => self.name(Kind::Identifier),
            '(' => {
                self.open_parens += 1;
                self.token(Kind::LeftParen, 1)
            }
            ')' if self.open_parens == 0 => self.error("unexpected right paren".to_owned()),
            ')' => {
                self.open_parens -= 1;
                self.token(Kind::RightParen, 1)
            }
            c if c.is_ascii() && is_print(c) => self.token(Kind::Other, 1),
            c => self.error(format!("unrecognized character in action: {}", shown(c))),
        }
    }

    /// Reads a quoted text or character. A backslash escapes the next character.
    fn quoted(&mut self, quote: char, kind: Kind, unterminated: &str) -> Token<'t> {
        let mut escaped = false;
        for (at, c) in self.rest().char_indices().skip(1) {
            match c {
                '\n' => break,
                _ if escaped => escaped = false,
                '\\' => escaped = true,
                c if c == quote => return self.token(kind, at + 1),
                _ => {}
            }
        }
        self.error(unterminated.to_owned())
    }

    /// Reads a function, keyword, variable or field.
    fn name(&mut self, kind: Kind) -> Token<'t> {
        let rest = self.rest();
        let sign = usize::from(kind != Kind::Identifier);
        let len = rest[sign..].find(|c| !is_alphanumeric(c)).map_or(rest.len(), |len| len + sign);
        let after = &rest[len..];
        let ends = after.starts_with(|c| SPACES.contains(&c) || matches!(c, '.' | ',' | '|' | ':' | ')' | '('));
        if let Some(c) = after.chars().next().filter(|_| !ends && !after.starts_with(CLOSE)) {
            return self.error(format!("bad character {}", shown(c)));
        }
        let kind = match (kind, &rest[..len]) {
            (Kind::Field, ".") => Kind::Dot,
            (Kind::Identifier, word) => word_kind(word),
            (kind, _) => kind,
        };
        self.token(kind, len)
    }

    fn number(&mut self) -> Token<'t> {
        let rest = self.rest();
        let (mut len, mut is_number) = scan_number(rest);
        let mut kind = Kind::Number;
        if is_number && rest[len..].starts_with(['+', '-']) {
            let second = scan_number(&rest[len..]);
            len += second.0;
            is_number = second.1 && rest[..len].ends_with('i');
            kind = Kind::Complex;
        }
        if is_number {
            return self.token(kind, len);
        }
        self.error(format!("bad number syntax: {}", Quoted(&rest.as_bytes()[..len])))
    }
}

/// Whether the action removes the spaces before it.
fn trims_left(inside: &str) -> bool {
    inside.strip_prefix('-').is_some_and(|rest| rest.starts_with(SPACES))
}

/// If `rest` starts with the end of an action, returns its length and whether it removes the spaces after it.
fn close(rest: &str) -> Option<(usize, bool)> {
    if rest.starts_with(CLOSE) {
        return Some((CLOSE.len(), false));
    }
    let trims = rest.strip_prefix(SPACES)?.strip_prefix('-')?.starts_with(CLOSE);
    trims.then_some((CLOSE.len() + 2, true))
}

fn word_kind(word: &str) -> Kind {
    Kind::Keyword(match word {
        "true" | "false" => return Kind::Bool,
        "nil" => return Kind::Nil,
        "block" => Keyword::Block,
        "break" => Keyword::Break,
        "continue" => Keyword::Continue,
        "define" => Keyword::Define,
        "else" => Keyword::Else,
        "end" => Keyword::End,
        "if" => Keyword::If,
        "range" => Keyword::Range,
        "template" => Keyword::Template,
        "with" => Keyword::With,
        _ => return Kind::Identifier,
    })
}

/// The length of a possible number, and whether it is followed by a separator. The parser checks its syntax.
fn scan_number(text: &str) -> (usize, bool) {
    let bytes = text.as_bytes();
    let mut at = 0;
    let accept = |at: &mut usize, set: &[u8]| {
        let found = bytes.get(*at).is_some_and(|b| set.contains(b));
        *at += usize::from(found);
        found
    };
    accept(&mut at, b"+-");
    let mut digits: &[u8] = b"0123456789_";
    let mut exponent: &[u8] = b"eE";
    if accept(&mut at, b"0") {
        if accept(&mut at, b"xX") {
            (digits, exponent) = (b"0123456789abcdefABCDEF_", b"pP");
        } else if accept(&mut at, b"oO") {
            (digits, exponent) = (b"01234567_", b"");
        } else if accept(&mut at, b"bB") {
            (digits, exponent) = (b"01_", b"");
        }
    }
    while accept(&mut at, digits) {}
    if accept(&mut at, b".") {
        while accept(&mut at, digits) {}
    }
    if accept(&mut at, exponent) {
        accept(&mut at, b"+-");
        while accept(&mut at, b"0123456789_") {}
    }
    accept(&mut at, b"i");
    match text[at..].chars().next().filter(|c| is_alphanumeric(*c)) {
        Some(c) => (at + c.len_utf8(), false),
        None => (at, true),
    }
}

/// Whether a character is a letter or digit of any script, or `_`.
fn is_alphanumeric(c: char) -> bool {
    static BEYOND_ASCII: LazyLock<Regexp> =
        LazyLock::new(|| Regexp::unanchored(r"[\pL\p{Nd}]").expect("a correct expression"));
    match c {
        '_' => true,
        c if c.is_ascii() => c.is_ascii_alphanumeric(),
        c => BEYOND_ASCII.is_match(c.encode_utf8(&mut [0; 4])),
    }
}

/// Formats a character like Go's `%#U`.
fn shown(c: char) -> String {
    let character = if is_print(c) { format!(" '{c}'") } else { String::new() };
    format!("U+{:04X}{character}", u32::from(c))
}
