# A bucket with every setting that is not about access; iam.tf has those, and the provider.
# The server needs a notification target `all`, a key `payroll` and a remote `offsite`.

variable "days" {
  default = 1
}

resource "aws_s3_bucket" "logs" {
  bucket        = "logs"
  force_destroy = true
}

resource "aws_s3_bucket_server_side_encryption_configuration" "logs" {
  bucket = aws_s3_bucket.logs.id
  rule {
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
  }
}

resource "aws_s3_bucket" "full" {
  bucket              = "full"
  object_lock_enabled = true
  force_destroy       = true
  tags                = { team = "a", days = var.days }
}

resource "aws_s3_bucket_versioning" "full" {
  bucket = aws_s3_bucket.full.id
  versioning_configuration { status = "Enabled" }
}

resource "aws_s3_bucket_object_lock_configuration" "full" {
  bucket = aws_s3_bucket_versioning.full.bucket
  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = var.days
    }
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "full" {
  bucket = aws_s3_bucket.full.id
  rule {
    bucket_key_enabled = true
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = "payroll"
    }
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "full" {
  bucket = aws_s3_bucket_versioning.full.bucket
  rule {
    id     = "tidy"
    status = "Enabled"
    filter {}
    expiration { expired_object_delete_marker = true }
    abort_incomplete_multipart_upload { days_after_initiation = 2 }
    noncurrent_version_expiration {
      noncurrent_days           = 90
      newer_noncurrent_versions = 3
    }
  }
  rule {
    id     = "cool"
    status = "Enabled"
    filter {
      and {
        prefix                   = "reports/"
        tags                     = { kind = "draft" }
        object_size_greater_than = 1024
        object_size_less_than    = 1048576
      }
    }
    expiration { days = 365 }
    transition {
      days          = 30
      storage_class = "STANDARD_IA"
    }
    noncurrent_version_transition {
      noncurrent_days = 30
      storage_class   = "STANDARD_IA"
    }
  }
  rule {
    id     = "dated"
    status = "Disabled"
    filter { prefix = "old/" }
    expiration { date = "2090-01-01T00:00:00Z" }
  }
}

resource "aws_s3_bucket_cors_configuration" "full" {
  bucket = aws_s3_bucket.full.id
  cors_rule {
    id              = "app"
    allowed_origins = ["https://app.example"]
    allowed_methods = ["GET", "PUT"]
    allowed_headers = ["*"]
    expose_headers  = ["ETag"]
    max_age_seconds = 600
  }
  cors_rule {
    allowed_origins = ["*"]
    allowed_methods = ["HEAD"]
  }
}

resource "aws_s3_bucket_logging" "full" {
  bucket        = aws_s3_bucket.full.id
  target_bucket = aws_s3_bucket.logs.id
  target_prefix = "full/"
  target_object_key_format {
    partitioned_prefix { partition_date_source = "EventTime" }
  }
}

resource "aws_s3_bucket_notification" "full" {
  bucket = aws_s3_bucket.full.id
  queue {
    queue_arn     = "arn:aws:sqs:::all"
    events        = ["s3:ObjectCreated:*", "s3:ObjectRemoved:Delete"]
    filter_prefix = "reports/"
    filter_suffix = ".csv"
  }
}

resource "aws_s3_bucket_replication_configuration" "full" {
  bucket = aws_s3_bucket_versioning.full.bucket
  role   = "arn:aws:iam::000000000000:role/unused"
  rule {
    id       = "reports"
    priority = var.days
    status   = "Enabled"
    filter { prefix = "reports/" }
    delete_marker_replication { status = "Enabled" }
    source_selection_criteria {
      sse_kms_encrypted_objects { status = "Enabled" }
    }
    destination { bucket = "arn:aws:s3:::offsite" }
  }
}
