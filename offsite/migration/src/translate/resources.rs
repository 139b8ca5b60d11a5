//! The buckets and the objects that one of MinIO's resources matches, and the variables in it.
//!
//! MinIO matches a bucket as `box/`, so `box/*` covers the bucket and `*-logs` does not cover `web-logs`. A pattern
//! also matches the bucket or key that it equals once the last slash is taken off.

const ARN_PREFIX: &str = "arn:aws:s3:::";
/// MinIO gives each of these the name of the user, also for a service account.
pub const USER_NAME_KEYS: [&str; 3] = ["aws:username", "aws:userid", "ldap:username"];

/// A resource without its `arn:aws:s3:::`, with Bixi's variables.
pub struct Resource(String);

impl Resource {
    /// Reads a member of `Resource` or `NotResource`.
    pub fn read(text: &str) -> Result<Resource, String> {
        let pattern = text.strip_prefix(ARN_PREFIX).or_else(|| text.starts_with('*').then_some(text));
        Ok(Resource(with_variables(pattern.ok_or_else(|| format!("the resource {text} is not one of S3"))?)?))
    }

    /// ARNs for actions on buckets.
    pub fn buckets(&self) -> Vec<String> {
        let stem = self.0.trim_end_matches('*');
        // MinIO matches a bucket as `box/`. That slash is matched either by a trailing `*`, or by the character before
        // the trailing stars.
        let by_star = (stem.len() < self.0.len()).then(|| format!("{stem}*"));
        let by_character = stem.strip_suffix(['/', '?']).map(str::to_owned);
        let by_equality = is_literal(&self.0).then(|| self.0.clone());
        let patterns = [by_star, by_character, by_equality].into_iter().flatten();
        patterns.filter(|pattern| !pattern.is_empty() && !pattern.contains('/')).map(|pattern| arn(&pattern)).collect()
    }

    /// ARNs for actions on objects.
    pub fn objects(&self) -> Vec<String> {
        match is_literal(&self.0) {
            true if self.is_bucket() => Vec::new(),
            true if !self.0.ends_with('/') => vec![arn(&self.0), arn(&format!("{}/", self.0))],
            _ => vec![arn(&self.0)],
        }
    }

    /// Whether it names one bucket and no object.
    pub fn is_bucket(&self) -> bool {
        is_literal(&self.0) && !self.0.trim_end_matches('/').contains('/')
    }

    /// Whether it matches some buckets with all their objects, and nothing else: `box/*`, `box*` or `*`.
    pub fn is_whole_buckets(&self) -> bool {
        let stem = self.0.trim_end_matches('*');
        let name = stem.strip_suffix('/').map_or(stem, |name| name.trim_end_matches('*'));
        stem.len() < self.0.len() && is_literal(name) && !name.contains('/')
    }

    /// Whether it matches a bucket under neither store's rules.
    pub fn is_only_objects(&self) -> bool {
        self.0.contains('/') && self.buckets().is_empty()
    }
}

/// Rewrites the variables in a resource or in the value of a condition.
pub fn with_variables(text: &str) -> Result<String, String> {
    let mut pieces = text.split("${");
    let mut rewritten = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once('}') {
            Some((key, rest)) if USER_NAME_KEYS.contains(&key) => rewritten += &format!("${{aws:username}}{rest}"),
            Some((key, _)) if key.contains(':') => return Err(format!("the variable ${{{key}}} has no counterpart")),
            // Any other variable is plain text in MinIO, so escape its `$`.
            _ => rewritten += &format!("${{$}}{{{piece}"),
        }
    }
    Ok(rewritten)
}

fn is_literal(pattern: &str) -> bool {
    !pattern.contains(['*', '?'])
}

fn arn(pattern: &str) -> String {
    format!("{ARN_PREFIX}{pattern}")
}
