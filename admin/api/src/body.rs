//! How requests and responses are encoded. Every serde type travels as JSON; other types implement the traits here.

use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{ApiError, ApiResult};

/// The longest request body in bytes, unless a route allows more.
pub const BODY_MAX: usize = 64 << 10;

/// The encoding of a request.
pub trait RequestBody: Sized {
    /// The longest body, in bytes.
    const LEN_MAX: usize = BODY_MAX;

    /// Returns the end of the path, from its first parameter on, and the body.
    fn encode(&self) -> (String, Bytes);

    /// The inverse of [`RequestBody::encode`].
    fn decode(parameters: &str, body: Bytes) -> ApiResult<Self>;

    /// Describes the body.
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Empty
    }
}

/// The encoding of a response.
pub trait ResponseBody {
    /// Encodes the response; `status` comes from the route table.
    fn encode(self, status: u16) -> Encoded;

    /// Describes the body.
    fn content(generator: &mut SchemaGenerator) -> Content;
}

/// The description of a body in the OpenAPI document.
pub enum Content {
    /// No body.
    Empty,
    /// Plain text.
    Text,
    /// Raw bytes.
    Binary,
    /// JSON of this schema.
    Json(Schema),
}

/// A response that is ready to be sent.
pub struct Encoded {
    /// The HTTP status.
    pub status: u16,
    /// The `Content-Type` header.
    pub content_type: &'static str,
    /// The body.
    pub body: Bytes,
}

impl<T: Serialize + DeserializeOwned + JsonSchema> RequestBody for T {
    fn encode(&self) -> (String, Bytes) {
        (String::new(), to_json(self).into())
    }

    fn decode(_: &str, body: Bytes) -> ApiResult<T> {
        // Serde would take the members of an array for the fields, in their order.
        if body.trim_ascii_start().starts_with(b"[") {
            return Err(ApiError::invalid("the body is a JSON array; send an object"));
        }
        serde_json::from_slice(&body).map_err(|error| ApiError::invalid(error.to_string()))
    }

    fn content(generator: &mut SchemaGenerator) -> Content {
        Content::Json(generator.subschema_for::<T>())
    }
}

impl<T: Serialize + JsonSchema> ResponseBody for T {
    fn encode(self, status: u16) -> Encoded {
        Encoded { status, content_type: "application/json", body: (to_json(&self) + "\n").into() }
    }

    fn content(generator: &mut SchemaGenerator) -> Content {
        Content::Json(generator.subschema_for::<T>())
    }
}

/// A response in plain text.
pub struct Text(pub String);

impl ResponseBody for Text {
    fn encode(self, status: u16) -> Encoded {
        Encoded { status, content_type: "text/plain; version=0.0.4", body: self.0.into() }
    }

    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Text
    }
}

/// A response of raw bytes.
pub struct Binary(pub Bytes);

impl ResponseBody for Binary {
    fn encode(self, status: u16) -> Encoded {
        Encoded { status, content_type: "application/octet-stream", body: self.0 }
    }

    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Binary
    }
}

/// A response without a body.
pub struct NoContent;

impl ResponseBody for NoContent {
    fn encode(self, status: u16) -> Encoded {
        Encoded { status, content_type: "application/json", body: Bytes::new() }
    }

    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Empty
    }
}

/// Compact JSON with sorted keys, so that the order of fields in a struct does not show.
pub fn to_json(value: &impl Serialize) -> String {
    serde_json::to_value(value).expect("our types have string keys only").to_string()
}

/// Refuses a body that says anything. A field such as `dry_run` would otherwise be ignored, and the request carried out.
pub(crate) fn require_no_fields(body: &[u8]) -> ApiResult<()> {
    let fields = serde_json::from_slice::<Option<serde_json::Map<String, serde_json::Value>>>(body);
    if body.trim_ascii().is_empty() || fields.is_ok_and(|fields| fields.unwrap_or_default().is_empty()) {
        return Ok(());
    }
    Err(ApiError::invalid("this request has no fields; send it without a body"))
}

/// Defines a request without parameters.
macro_rules! request_without_body {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        pub struct $name;

        impl $crate::body::RequestBody for $name {
            fn encode(&self) -> (String, bytes::Bytes) {
                Default::default()
            }

            fn decode(_: &str, body: bytes::Bytes) -> $crate::error::ApiResult<$name> {
                $crate::body::require_no_fields(&body).map(|()| $name)
            }
        }
    };
}
pub(crate) use request_without_body;

/// Displays the variants of an enum by their names in JSON.
macro_rules! display_as_serialized {
    ($name:ident) => {
        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                serde::Serialize::serialize(self, formatter)
            }
        }
    };
}
pub(crate) use display_as_serialized;
