# Copy this to .gitlab-ci.yml. It expects kingslayer in requirements.txt, and a runner with privileged containers.
default:
  image: python:3.12
  before_script:
    - apt-get update && apt-get install --yes --no-install-recommends iproute2 iptables
    - pip install --requirement requirements.txt
    # Build your server here.
  cache: &downloads
    key:
      files: [requirements.txt, kingslayer.toml]
    paths: [.cache/kingslayer/*-x86_64/files]
variables:
  XDG_CACHE_HOME: $CI_PROJECT_DIR/.cache # GitLab caches only what is inside the project

consistency:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  timeout: 40m
  variables:
    RUNNER_SCRIPT_TIMEOUT: 30m # a job that reaches its own timeout uploads nothing
  script:
    - pytest --cluster=5 --junitxml=junit.xml
  artifacts:
    when: always
    paths: [store]
    reports:
      junit: junit.xml

consistency-nightly:
  extends: consistency
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  timeout: 100m
  variables:
    RUNNER_SCRIPT_TIMEOUT: 90m
  cache:
    - *downloads
    - key: store-$CI_PIPELINE_ID # a retry of this job resumes its session
      paths: [store]
      when: on_failure
  script:
    - pytest --cluster=5 --junitxml=junit.xml --cluster-full --cluster-budget=1h
