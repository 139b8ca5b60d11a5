//! The data of a Raft snapshot. It holds no rows, but tells the receiver how to fetch them. Numbers are big-endian.
//!
//! | form | bytes |
//! |---|---|
//! | streamed | `02`, number of the transfer (u64), bytes of the state on the sender's disk (u64) |
//! | counted | count of pages (u64) |
//!
//! Older programs know only the counted form, and refuse data of any other length as a bad request.

const STREAMED: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Offer {
    /// Pages are asked for by key, and a hash ends them.
    Streamed { transfer: u64, state_bytes: u64 },
    /// Pages are asked for by number.
    Counted { pages: u64 },
}

impl Offer {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Offer::Streamed { transfer, state_bytes } => {
                [&[STREAMED][..], &transfer.to_be_bytes(), &state_bytes.to_be_bytes()].concat()
            }
            Offer::Counted { pages } => pages.to_be_bytes().to_vec(),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Offer> {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        if let Some(pages) = number(bytes) {
            return Some(Offer::Counted { pages });
        }
        let (transfer, state_bytes) = bytes.strip_prefix(&[STREAMED])?.split_at_checked(8)?;
        Some(Offer::Streamed { transfer: number(transfer)?, state_bytes: number(state_bytes)? })
    }
}

#[cfg(test)]
mod tests {
    use super::Offer;

    #[test]
    fn golden_bytes_of_snapshot_offers() {
        let streamed = Offer::Streamed { transfer: 7, state_bytes: 258 };
        let golden: [(Offer, &[u8]); 2] = [
            (streamed, b"\x02\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02"),
            (Offer::Counted { pages: 3 }, b"\0\0\0\0\0\0\0\x03"),
        ];
        for (offer, bytes) in golden {
            assert_eq!((offer.encode().as_slice(), Offer::decode(bytes)), (bytes, Some(offer)));
        }
        for foreign in [&[][..], &[2; 9], &[2; 18], &[3; 17]] {
            assert_eq!(Offer::decode(foreign), None);
        }
    }
}
