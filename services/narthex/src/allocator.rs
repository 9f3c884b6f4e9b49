//! The memory allocator, jemalloc.

use std::ffi::{CStr, c_char};
use std::ptr::null_mut;
use std::sync::atomic::AtomicPtr;

#[cfg(not(test))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Background threads of jemalloc release memory that has been free for some seconds. Without them, idle threads keep
/// their free memory: a quarter of an ingester's memory after many writes. There are as many arenas as cores instead of
/// four times as many, because free memory of one arena cannot serve a query on another.
/// jemalloc has no background threads on macOS.
const ALLOCATOR_OPTIONS: &CStr = if cfg!(all(target_os = "linux", not(feature = "portable"))) {
    c"background_thread:true,dirty_decay_ms:5000,narenas_ratio:1"
} else {
    c"dirty_decay_ms:5000,narenas_ratio:1"
};

#[expect(unsafe_code, reason = "jemalloc reads its options from this symbol")]
// SAFETY: exporting a symbol is sound if its name is unique and its type is what its readers expect. Only jemalloc uses
// `_rjem_malloc_conf`, and it expects a pointer to a NUL-terminated string. `ALLOCATOR_OPTIONS` is such a string, and
// is static.
#[unsafe(export_name = "_rjem_malloc_conf")]
static MALLOC_CONF: AtomicPtr<c_char> = AtomicPtr::new(ALLOCATOR_OPTIONS.as_ptr().cast_mut());

/// Returns all free pages to the kernel, without waiting for `dirty_decay_ms`.
#[expect(unsafe_code, reason = "jemalloc has no safe interface for controls without a value")]
pub(crate) fn purge() {
    // 4096 is `MALLCTL_ARENAS_ALL`.
    let control = c"arena.4096.purge";
    // SAFETY: `control` is a NUL-terminated string, and this control neither reads nor writes a value.
    let status = unsafe { tikv_jemalloc_sys::mallctl(control.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    debug_assert_eq!(status, 0, "jemalloc knows {control:?}");
}
