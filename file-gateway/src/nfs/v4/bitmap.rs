//! The attributes that this server supports, and sets of attributes.

use crate::nfs::xdr::{Reader, Writer};

const WORDS_MAX: u32 = 1024;

macro_rules! supported_attributes {
    ($($name:ident = $number:literal,)*) => {
        #[derive(Clone, Copy)]
        pub(super) enum Attribute { $($name = $number,)* }

        /// In the order of their numbers, in which their values are sent.
        const ALL: &[Attribute] = &[$(Attribute::$name,)*];
    };
}

supported_attributes! {
    SupportedAttrs = 0, Type = 1, FhExpireType = 2, Change = 3, Size = 4, LinkSupport = 5, SymlinkSupport = 6,
    NamedAttr = 7, Fsid = 8, UniqueHandles = 9, LeaseTime = 10, RdattrError = 11, AclSupport = 13, CanSetTime = 15,
    CaseInsensitive = 16, CasePreserving = 17, ChownRestricted = 18, FileHandle = 19, FileId = 20, FilesAvail = 21,
    FilesFree = 22, FilesTotal = 23, Homogeneous = 26, MaxFileSize = 27, MaxLink = 28, MaxName = 29, MaxRead = 30,
    MaxWrite = 31, Mode = 33, NoTrunc = 34, NumLinks = 35, Owner = 36, OwnerGroup = 37, RawDev = 41,
    SpaceAvail = 42, SpaceFree = 43, SpaceTotal = 44, SpaceUsed = 45, TimeAccess = 47, TimeAccessSet = 48,
    TimeDelta = 51, TimeMetadata = 52, TimeModify = 53, TimeModifySet = 54, MountedOnFileId = 55,
    SuppattrExclcreat = 75, ChangeAttrType = 79, ModeUmask = 81, XattrSupport = 82,
}

/// The highest bit stands for all attributes from there on, of which none is supported.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Bitmap(u128);

impl Bitmap {
    pub(super) const SUPPORTED: Bitmap = Bitmap::of(ALL);
    pub(super) const WRITE_ONLY: Bitmap =
        Bitmap::of(&[Attribute::TimeAccessSet, Attribute::TimeModifySet, Attribute::ModeUmask]);
    pub(super) const WRITABLE: Bitmap = Bitmap(
        Bitmap::WRITE_ONLY.0
            | Bitmap::of(&[Attribute::Size, Attribute::Mode, Attribute::Owner, Attribute::OwnerGroup]).0,
    );
    const SINCE_4_2: Bitmap = Bitmap::of(&[Attribute::ChangeAttrType, Attribute::ModeUmask, Attribute::XattrSupport]);

    pub(super) const fn of(attributes: &[Attribute]) -> Bitmap {
        match attributes {
            [] => Bitmap(0),
            [first, rest @ ..] => Bitmap(1 << *first as u32 | Bitmap::of(rest).0),
        }
    }

    pub(super) fn supported_by(minor_version: u32) -> Bitmap {
        if minor_version < 2 { Bitmap::SUPPORTED.without(Bitmap::SINCE_4_2) } else { Bitmap::SUPPORTED }
    }

    pub(super) fn decode(reader: &mut Reader) -> Option<Bitmap> {
        let mut bits = 0;
        for (index, word) in (0..).zip(reader.list(WORDS_MAX, Reader::word)?) {
            bits |= u128::from(word).checked_shl(32 * index).unwrap_or(u128::from(word != 0) << 127);
        }
        Some(Bitmap(bits))
    }

    pub(super) fn encode(self, out: &mut Writer) -> &mut Writer {
        let count = (u128::BITS - self.0.leading_zeros()).div_ceil(32);
        (0..count).fold(out.word(count), |out, index| out.word((self.0 >> (32 * index)) as u32))
    }

    pub(super) fn within(self, other: Bitmap) -> Bitmap {
        Bitmap(self.0 & other.0)
    }

    pub(super) fn without(self, other: Bitmap) -> Bitmap {
        Bitmap(self.0 & !other.0)
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn attributes(self) -> impl Iterator<Item = Attribute> {
        ALL.iter().copied().filter(move |attribute| self.0 >> *attribute as u32 & 1 == 1)
    }
}
