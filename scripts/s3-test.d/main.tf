terraform {
  backend "s3" {
    endpoints                   = { s3 = "http://127.0.0.1:9000" }
    bucket                      = "state"
    key                         = "main.tfstate"
    region                      = "main"
    use_lockfile                = true
    use_path_style              = true
    skip_credentials_validation = true
    skip_metadata_api_check     = true
    skip_region_validation      = true
    skip_requesting_account_id  = true
  }
}

resource "terraform_data" "one" {
  input = "text"
}
