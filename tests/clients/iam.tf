terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

# The endpoint comes from AWS_ENDPOINT_URL. Without an account id the provider keeps to S3's own API for bucket tags.
provider "aws" {
  s3_use_path_style           = true
  skip_metadata_api_check     = true
  skip_credentials_validation = true
  skip_requesting_account_id  = true
}

locals {
  statement = { Effect = "Allow", Action = "s3:GetObject", Resource = "arn:aws:s3:::managed/*" }
  read      = jsonencode({ Version = "2012-10-17", Statement = [local.statement] })
}

resource "aws_iam_policy" "read" {
  description = "Reads"
  policy      = local.read
  tags        = { team = "a" }
}

resource "aws_iam_user" "ann" {
  name                 = "ann"
  path                 = "/staff/"
  permissions_boundary = aws_iam_policy.read.arn
  force_destroy        = true
  tags                 = { team = "a" }
}

resource "aws_iam_access_key" "ann" {
  user = aws_iam_user.ann.name
}

resource "aws_iam_user_policy" "ann" {
  user   = aws_iam_user.ann.name
  policy = local.read
}

resource "aws_iam_group" "staff" {
  name = "staff"
}

resource "aws_iam_user_group_membership" "ann" {
  user   = aws_iam_user.ann.name
  groups = [aws_iam_group.staff.name]
}

resource "aws_iam_openid_connect_provider" "id" {
  url            = "https://id.example"
  client_id_list = ["storage"]
}

resource "aws_iam_role" "job" {
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = aws_iam_user.ann.arn } }]
  })
}

resource "aws_iam_role_policy_attachment" "job" {
  role       = aws_iam_role.job.name
  policy_arn = aws_iam_policy.read.arn
}

resource "aws_s3_bucket" "managed" {
  bucket = "managed"
  tags   = { team = "a" }
}

resource "aws_s3_bucket_policy" "managed" {
  bucket = aws_s3_bucket.managed.id
  policy = jsonencode({ Version = "2012-10-17", Statement = [merge(local.statement, { Principal = { AWS = aws_iam_role.job.arn } })] })
}

resource "aws_s3_bucket_public_access_block" "managed" {
  bucket              = aws_s3_bucket.managed.id
  block_public_policy = true
}

resource "aws_s3_bucket_ownership_controls" "managed" {
  bucket = aws_s3_bucket.managed.id
  rule { object_ownership = "BucketOwnerPreferred" }
}

resource "aws_s3_bucket_acl" "managed" {
  bucket = aws_s3_bucket_ownership_controls.managed.bucket
  acl    = "public-read"
}
