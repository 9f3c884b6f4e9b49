//! The memory of one request. A few bytes of a request can become a series with all labels of its resource.

use crate::RequestError;

/// Texts are addressed by 32 bits.
const BYTES_MAX: usize = 1 << 31;

/// Counts the memory that a request takes while it is translated and written, beside its own bytes.
pub struct TranslationMemory<'a> {
    grow: &'a mut dyn FnMut(usize) -> Option<usize>,
    granted_bytes: usize,
    used_bytes: usize,
}

impl<'a> TranslationMemory<'a> {
    /// `grow` receives the total number of bytes needed. It returns how many it grants, at least as many, or `None`.
    pub fn new(grow: &'a mut dyn FnMut(usize) -> Option<usize>) -> TranslationMemory<'a> {
        TranslationMemory { grow, granted_bytes: 0, used_bytes: 0 }
    }

    #[inline]
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), RequestError> {
        self.used_bytes = self.used_bytes.saturating_add(bytes);
        if self.used_bytes > self.granted_bytes {
            let granted = (self.grow)(self.used_bytes).filter(|_| self.used_bytes <= BYTES_MAX);
            self.granted_bytes = granted.ok_or(RequestError::MemoryLimit)?.min(BYTES_MAX);
        }
        Ok(())
    }

    /// The bytes that `take` can use without calling `grow`.
    pub(crate) fn left_bytes(&self) -> usize {
        self.granted_bytes.saturating_sub(self.used_bytes)
    }

    /// Whether `take` has failed.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.used_bytes > self.granted_bytes
    }
}
