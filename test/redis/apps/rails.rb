# Rails with sessions in a cache store. See app in middleware_test.go.
require 'action_controller/railtie'
port, _ttl, setup = ARGV

class Site < Rails::Application
  config.eager_load = false
  config.secret_key_base = 's'
  config.logger = Logger.new($stderr, level: :warn)
end

class PagesController < ActionController::Base
  def show
    case params[:page]
    when 'login' then session[:user] = 'ada'
    when 'write' then session[:n] = session[:n].to_i + 1
    when 'logout' then reset_session
    else return render plain: "#{session[:user] || 'nobody'} #{session[:n].to_i}"
    end
    redirect_to '/'
  end
end

eval(setup)
Site.initialize!
Site.routes.draw { get '/(:page)', to: 'pages#show' }
Rack::Handler::WEBrick.run(Site, Host: '127.0.0.1', Port: port, AccessLog: [])
