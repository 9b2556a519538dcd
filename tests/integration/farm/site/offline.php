<?php
// A must-use plugin: WordPress sends no request and no mail, and finds its updates on the local disk.
add_filter('pre_http_request', fn() => new WP_Error('offline', 'This site makes no requests.'));
add_filter('pre_wp_mail', '__return_false');
add_filter('pre_site_transient_update_plugins', fn() => (object) [
    'last_checked' => time(),
    'response' => ['shop/shop.php' => (object) ['slug' => 'shop', 'new_version' => '99', 'package' => '@place@/shop.zip']],
]);
add_action('wp_ajax_nonces', fn() => wp_send_json(['rest' => wp_create_nonce('wp_rest'), 'updates' => wp_create_nonce('updates')]));
