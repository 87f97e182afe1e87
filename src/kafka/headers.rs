//! Reads the headers of a record, even if the names of some are not UTF-8.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use rdkafka::message::{Header, Headers};

thread_local! {
    static IS_READING: Cell<bool> = const { Cell::new(false) };
}

/// Returns the headers with readable names, and the number of the others.
///
/// Kafka accepts any bytes as a header's name. The client's only safe function for headers panics if the name is not
/// UTF-8. (Its C library has another function, which is unsafe to call.) So a single such record would end the command,
/// and no record after it could be read. Catching the panic is safe: it happens while the name is converted, after the
/// last call of the C library.
pub(crate) fn read(headers: &impl Headers) -> (Vec<Header<'_, &[u8]>>, usize) {
    static HOOK: Once = Once::new();
    // These panics are expected, so they must not be reported as a bug of this program.
    HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panicked| {
            if !IS_READING.get() {
                report(panicked);
            }
        }));
    });
    let (mut readable, mut others) = (Vec::new(), 0);
    for index in 0..headers.count() {
        IS_READING.set(true);
        let header = panic::catch_unwind(AssertUnwindSafe(|| headers.try_get(index)));
        IS_READING.set(false);
        match header {
            Ok(Some(header)) => readable.push(header),
            Ok(None) => {}
            Err(_) => others += 1,
        }
    }
    (readable, others)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Headers that panic like those of the client.
    struct Named([&'static [u8]; 3]);

    impl Headers for Named {
        fn count(&self) -> usize {
            self.0.len()
        }

        fn try_get(&self, index: usize) -> Option<Header<'_, &[u8]>> {
            let key = std::str::from_utf8(self.0.get(index)?).unwrap();
            Some(Header { key, value: Some(b"v") })
        }
    }

    #[test]
    fn a_header_name_that_is_not_utf8_hides_no_other_header() {
        let found = |names: [&'static [u8]; 3]| {
            let named = Named(names);
            let (headers, others) = read(&named);
            assert!(headers.iter().all(|header| header.value == Some(b"v")));
            (headers.iter().map(|header| header.key.to_owned()).collect::<Vec<_>>().join(" "), others)
        };
        assert_eq!(found([b"a", b"\xff", b"b"]), ("a b".to_owned(), 1));
        assert_eq!(found([b"a", b"b", b"c"]), ("a b c".to_owned(), 0));
    }
}
