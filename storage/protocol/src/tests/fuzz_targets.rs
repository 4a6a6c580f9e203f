//! Checks that must hold for arbitrary input bytes.

use alloc::vec::Vec;

use crate::bytes::SharedBytes;
use crate::control::ControlState;
use crate::wire::{Bundler, decode_frame};

/// Decodes `bytes` as one frame. No input may cause a panic, and the decoded messages must re-encode to the same bytes.
pub fn fuzz_message(bytes: &[u8]) {
    let mut messages = Vec::new();
    let decoded = decode_frame(&SharedBytes::from(bytes.to_vec()), &mut messages);
    assert_eq!(decoded.is_err(), messages.is_empty());
    match &messages[..] {
        [] => {}
        [message] => assert_eq!(message.to_bytes(), bytes, "{message:?}"),
        several => {
            let (mut bundler, mut frame) = (Bundler::default(), Vec::new());
            several.iter().for_each(|message| assert!(!bundler.push(message, &mut frame)));
            bundler.flush(&mut frame);
            assert_eq!(frame, bytes, "{several:?}");
        }
    }
}

/// Decodes `bytes` as a stored control state. No input may cause a panic, and a decoded state must re-encode to the
/// same bytes.
pub fn fuzz_control_state(bytes: &[u8]) {
    if let Ok(state) = ControlState::decode(bytes) {
        let mut encoded = Vec::new();
        state.encode(&mut encoded);
        assert_eq!(encoded, bytes, "{state:?}");
    }
}
