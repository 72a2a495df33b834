name: shop
profile: raftduck
flags:
  send_anonymous_usage_stats: false
