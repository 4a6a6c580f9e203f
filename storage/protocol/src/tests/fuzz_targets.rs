//! Checks that must hold for arbitrary input bytes.

use alloc::vec::Vec;

use crate::bytes::SharedBytes;
use crate::control::ControlState;
use crate::message::Message;

/// Decodes `bytes` as one framed message. No input may cause a panic, and a decoded message must re-encode to the same
/// bytes.
pub fn fuzz_message(bytes: &[u8]) {
    let frame = SharedBytes::from(bytes.to_vec());
    if let Ok(message) = Message::decode(&frame) {
        assert_eq!(message.to_bytes(), bytes, "{message:?}");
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
