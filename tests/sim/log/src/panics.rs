//! Hides the messages of panics that a test expects and catches.

use std::cell::Cell;
use std::sync::Once;

thread_local! {
    static SILENT: Cell<bool> = const { Cell::new(false) };
}

/// While it lives, panics of this thread print nothing. Other threads, which may run other tests, are not affected.
#[derive(Debug)]
pub struct SilentPanics(());

impl SilentPanics {
    /// Starts to hide this thread's panics.
    pub fn begin() -> SilentPanics {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let print = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                if !SILENT.get() {
                    print(panic);
                }
            }));
        });
        SILENT.set(true);
        SilentPanics(())
    }
}

impl Drop for SilentPanics {
    fn drop(&mut self) {
        SILENT.set(false);
    }
}
