//! The table of symbols of a request.

use protowire::{Content, Fields, Malformed};

/// Maximum number of symbols in a request. Protects memory, because an empty symbol takes two bytes in the request
/// and twelve times as much in the table.
pub const SYMBOLS_MAX: usize = 1 << 20;

/// A symbol, which should be text.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Symbol<'a> {
    Text(&'a str),
    NotUtf8(&'a [u8]),
}

impl<'a> Symbol<'a> {
    pub(crate) fn bytes(self) -> &'a [u8] {
        match self {
            Symbol::Text(text) => text.as_bytes(),
            Symbol::NotUtf8(bytes) => bytes,
        }
    }
}

/// All symbols. Each is checked only once, however many references it has.
pub(crate) struct Symbols<'a>(Vec<Symbol<'a>>);

impl<'a> Symbols<'a> {
    /// Reads the symbols of a whole request. They may come after references to them.
    pub(crate) fn read(request: &'a [u8]) -> Result<Symbols<'a>, String> {
        let mut symbols = Vec::new();
        let mut fields = Fields::new(request);
        while let Some((number, content)) = fields.next().map_err(|e| e.to_string())? {
            match (number, content) {
                (4, Content::Bytes(_)) if symbols.len() >= SYMBOLS_MAX => {
                    return Err(format!("more than {SYMBOLS_MAX} symbols in a request"));
                }
                (4, Content::Bytes(bytes)) => {
                    symbols.push(std::str::from_utf8(bytes).map_or(Symbol::NotUtf8(bytes), Symbol::Text));
                }
                (4, _) => return Err(Malformed::WrongWireType.to_string()),
                _ => {}
            }
        }
        Ok(Symbols(symbols))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the symbol for a reference.
    pub(crate) fn get(&self, reference: u64) -> Option<Symbol<'a>> {
        self.0.get(usize::try_from(reference).ok()?).copied()
    }
}
